//go:build integration && long

package apitwin

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"mime"
	"net/http"
	"strings"
	"time"

	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer/protobuf"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"
	clientscheme "k8s.io/client-go/kubernetes/scheme"
	apiregistrationv1 "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"
	"sigs.k8s.io/yaml"
)

const requestTimeout = time.Minute

// message is an HTTP request.
type message struct {
	method, target string
	user           user
	http1          bool
	header         http.Header
	body           []byte
}

// response is an HTTP response. Its code is 0 if the request failed, and its body is then the error.
type response struct {
	code   int
	header http.Header
	body   []byte
}

func (r response) err() error {
	if r.code < http.StatusOK || r.code >= http.StatusMultipleChoices {
		return fmt.Errorf("status %d: %.500s", r.code, r.body)
	}
	return nil
}

// open sends m and returns the response with its unread body. It follows no redirect.
func (s *server) open(ctx context.Context, m message) (*http.Response, error) {
	r, err := http.NewRequestWithContext(ctx, m.method, s.url+m.target, bytes.NewReader(m.body))
	if err != nil {
		return nil, err
	}
	if m.header != nil {
		r.Header = m.header.Clone()
	}
	r.Header.Set("User-Agent", "twin") // the default field manager
	if token := s.tokens[m.user]; token != "" {
		r.Header.Set("Authorization", "Bearer "+token)
	}
	return s.transports[transportKey{certificate: m.user == administrator, http1: m.http1}].RoundTrip(r)
}

func (s *server) send(m message) response {
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	return read(s.open(ctx, m))
}

func read(r *http.Response, err error) response {
	if err != nil {
		return response{body: []byte(err.Error())}
	}
	defer r.Body.Close()
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return response{body: []byte(err.Error())}
	}
	return response{r.StatusCode, r.Header, body}
}

// call sends a request that is expected to succeed, as the administrator. A PATCH is a merge patch.
func (s *server) call(method, target string, body object) (object, error) {
	m := message{method: method, target: target, user: administrator, header: http.Header{"Content-Type": {runtime.ContentTypeJSON}}}
	if method == http.MethodPatch {
		m.header.Set("Content-Type", "application/merge-patch+json")
	}
	if body != nil {
		m.body = format(body)
	}
	r := s.send(m)
	if err := r.err(); err != nil {
		return nil, fmt.Errorf("%s %s%s: %w", method, s.url, target, err)
	}
	return parse(r.body), nil
}

var scheme = func() *runtime.Scheme {
	s := runtime.NewScheme()
	for _, add := range []func(*runtime.Scheme) error{clientscheme.AddToScheme, apiextensionsv1.AddToScheme, apiregistrationv1.AddToScheme, metav1.AddMetaToScheme} {
		utilruntime.Must(add(s))
	}
	return s
}()

var protobufCodec = protobuf.NewSerializer(scheme, scheme)

// encode returns a body in a media type. An object that protobuf cannot express stays JSON, which both servers reject.
func encode(mediaType string, o object) []byte {
	switch {
	case strings.Contains(mediaType, "yaml"):
		if text, err := yaml.JSONToYAML(format(o)); err == nil {
			return text
		}
	case mediaType == runtime.ContentTypeProtobuf:
		var out bytes.Buffer
		if typed, err := toTyped(o); err == nil && protobufCodec.Encode(typed, &out) == nil {
			return out.Bytes()
		}
	}
	return format(o)
}

func toTyped(o object) (runtime.Object, error) {
	meta := metav1.TypeMeta{APIVersion: text(o, "apiVersion"), Kind: text(o, "kind")}
	typed, err := scheme.New(meta.GroupVersionKind())
	if err != nil {
		return nil, err
	}
	return typed, runtime.DefaultUnstructuredConverter.FromUnstructured(o, typed)
}

// decode returns a body as an object, or as a string if it is not one.
func decode(contentType string, body []byte) any {
	var decoded object
	switch mediaType, _, _ := mime.ParseMediaType(contentType); mediaType {
	case runtime.ContentTypeJSON, "application/jwk-set+json", "text/plain": // Kubernetes sends its OpenAPI index as text
		decoded = parse(body)
	case runtime.ContentTypeYAML:
		if text, err := yaml.YAMLToJSON(body); err == nil {
			decoded = parse(text)
		}
	case runtime.ContentTypeProtobuf:
		discovery := &schema.GroupVersionKind{Version: "v1"} // some of its documents have no apiVersion
		if typed, _, err := protobufCodec.Decode(body, discovery, nil); err == nil {
			decoded = parse(format(typed))
		}
	}
	if decoded == nil {
		return string(body)
	}
	return decoded
}
