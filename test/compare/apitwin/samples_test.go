//go:build integration && long

package apitwin

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync/atomic"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	utiljson "k8s.io/apimachinery/pkg/util/json"
	"k8s.io/client-go/util/cert"
	"sigs.k8s.io/yaml"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
)

const (
	namespace      = "twin" // holds the namespaced samples, and is the tenant's
	otherNamespace = "elsewhere"
)

// object is a decoded JSON object.
type object = map[string]any

// sample is an entry of testdata/samples.yaml, which describes its fields.
type sample struct {
	Object     json.RawMessage
	Changes    map[string]object
	Controlled []string
}

var samples = map[schema.GroupVersionKind]*sample{}

func loadSamples(t lab.TB) {
	key := must.Get(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))(t)
	request := must.Get(x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, key))(t)
	ca := must.Get(cert.NewSelfSignedCACert(cert.Config{CommonName: "twin"}, key))(t)
	keyMaterial := strings.NewReplacer(
		"$REQUEST_DER", base64.StdEncoding.EncodeToString(request),
		"$REQUEST_PEM", base64.StdEncoding.EncodeToString(pem.EncodeToMemory(&pem.Block{Type: cert.CertificateRequestBlockType, Bytes: request})),
		"$CA", strings.ReplaceAll(string(must.Get(cert.EncodeCertificates(ca))(t)), "\n", `\n`))
	for _, s := range readYAML[[]*sample](t, "testdata/samples.yaml") {
		s.Object = []byte(keyMaterial.Replace(string(s.Object)))
		samples[(&unstructured.Unstructured{Object: parse(s.Object)}).GroupVersionKind()] = s
	}
}

// serial distinguishes the objects of one request from those of all others.
type serial int64

var lastSerial atomic.Int64

func nextSerial() serial { return serial(lastSerial.Add(1)) }

// name has a fixed width, so that objects are listed in the order of their serials.
func (n serial) name() string { return fmt.Sprintf("twin-%06d", n) }

// instance returns the sample's object with its variables replaced.
func (s *sample) instance(n serial) object {
	variables := strings.NewReplacer("$NAME", n.name(), "$NUMBER", strconv.Itoa(int(n)), "$IP", fmt.Sprintf("198.18.%d.%d", n/256, n%256))
	return parse([]byte(variables.Replace(string(s.Object))))
}

// labelled returns the sample's object with a name, and with a label that selects it.
func (s *sample) labelled(n serial, label string) object {
	return merge(object{"metadata": object{"name": n.name(), "labels": object{"case": label}}}, s.instance(n))
}

// change returns the merge patch that an update of the object or of a subresource applies.
func (s *sample) change(subresource string) object {
	if subresource != "" {
		return merge(nil, s.Changes[subresource])
	}
	return merge(object{"metadata": object{"annotations": object{changeMarker: "true"}}}, s.Changes["main"])
}

// changeMarker is the annotation that every update of an object sets.
const changeMarker = "twin.example/changed"

// merge returns a copy of base with the fields of patch. Lists are replaced.
func merge(base, patch object) object {
	merged := object{}
	for _, source := range []object{base, patch} {
		for key, value := range source {
			if inner, ok := value.(object); ok {
				existing, _ := merged[key].(object)
				value = merge(existing, inner)
			}
			merged[key] = value
		}
	}
	return merged
}

// text returns a string field, or "".
func text(o object, fields ...string) string {
	value, _, _ := unstructured.NestedString(o, fields...)
	return value
}

// parse decodes a JSON object without rounding its integers. It returns nil for other data.
func parse(data []byte) object {
	var o object
	if utiljson.Unmarshal(data, &o) != nil {
		return nil
	}
	return o
}

// format returns a value as JSON.
func format(value any) []byte {
	var out bytes.Buffer
	encoder := json.NewEncoder(&out)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(value); err != nil {
		panic(err) // the values were decoded from JSON
	}
	return bytes.TrimSpace(out.Bytes())
}

func readYAML[T any](t lab.TB, file string) (value T) {
	must.Succeed(t, yaml.UnmarshalStrict(must.Get(os.ReadFile(file))(t), &value))
	return value
}
