package quantity_test

import (
	"encoding/json"
	"errors"
	"reflect"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/apimachinery/pkg/runtime/serializer/protobuf"

	"github.com/troupe-sh/troupe/api/kubescheme"
	"github.com/troupe-sh/troupe/api/quantity"
)

// unsafeNumber would take Kubernetes' quantity parser hours, because it computes every digit.
const unsafeNumber = "1e-2000000000"

// The check must interpret a body as the decoder does, whatever kind the client claims. errorPath is the field that the
// error must name, or empty if the body is accepted. A quantity is refused if its exponent has four or more digits, or
// its mantissa 300 or more characters. The numbers in "another kind" and "deep" are not in quantity fields.
func TestDecoder(t *testing.T) {
	encoding, _ := runtime.SerializerInfoForMediaType(serializer.NewCodecFactory(kubescheme.Scheme).SupportedMediaTypes(), runtime.ContentTypeYAML) // or JSON
	d := quantity.Decoder(encoding.Serializer, kubescheme.Scheme)
	pod := func(cpu string) string {
		return `{"kind": "Pod", "apiVersion": "v1", "spec": {"containers": [{"name": "a"}, {"resources": {"limits": {"cpu": ` + cpu + `}}}]}}`
	}
	const limit, overhead = "spec.containers[1].resources.limits.cpu", "spec.overhead.cpu"
	for name, c := range map[string]struct{ body, errorPath string }{
		"a string":           {pod(`"` + unsafeNumber + `"`), limit},
		"a number":           {pod(unsafeNumber), limit},
		"a large one":        {pod(`"+.5E99999999"`), limit},
		"with spaces":        {pod(`" ` + unsafeNumber + ` "`), limit},
		"many digits":        {pod(`"0.` + strings.Repeat("1", 400) + `"`), limit},
		"an escape":          {pod(`"1\u0065-2000000000"`), limit},
		"the first of two":   {pod(unsafeNumber + `, "cpu": "1"`), limit},
		"an ordinary value":  {pod(`"100m"`), ""},
		"large but harmless": {pod(`"1e300"`), ""},
		"YAML":               {"apiVersion: v1\nkind: Pod\nspec:\n  overhead: {cpu: '" + unsafeNumber + "'}\n", overhead},
		"YAML in braces":     {`{kind: Pod, apiVersion: v1, spec: {overhead: {cpu: "` + unsafeNumber + `"}}}`, overhead},
		"a long escape":      {`{kind: Pod, apiVersion: v1, spec: {overhead: {cpu: "1\U00000065-2000000000"}}}`, overhead},
		"a broken line":      {"{kind: Pod, apiVersion: v1, spec: {overhead: {cpu: \"1e-200\\\n  0000000\"}}}", overhead},
		"base64":             {`{kind: Pod, apiVersion: v1, spec: {overhead: {cpu: !!binary MWUtMjAwMDAwMDAwMA==}}}`, overhead},
		"an internal type":   {`{"kind": "Pod", "apiVersion": "__internal", "Spec": {"Overhead": {"cpu": "` + unsafeNumber + `"}}}`, "Spec.Overhead.cpu"},
		"another kind":       {`{"kind": "ConfigMap", "apiVersion": "v1", "data": {"a": "` + unsafeNumber + `"}}`, ""},
		"deep":               {`{"kind": "Pod", "apiVersion": "v1", "x": ` + strings.Repeat(`{"`+strings.Repeat("n", 290)+`": `, 9_000) + `1e1000` + strings.Repeat("}", 9_001), ""},
	} {
		_, _, err := d.Decode([]byte(c.body), nil, nil)
		if c.errorPath == "" && err != nil || c.errorPath != "" && (!errors.Is(err, quantity.ErrEndless) || !strings.HasPrefix(err.Error(), c.errorPath+": ")) {
			t.Errorf("%s: unexpected decoding result: %v", name, err)
		}
	}
	// A body without a kind takes it from the request path or the target object.
	unnamed := []byte(`{"spec": {"overhead": {"cpu": "` + unsafeNumber + `"}}}`)
	podKind := corev1.SchemeGroupVersion.WithKind("Pod")
	if _, _, err := d.Decode(unnamed, &podKind, nil); !errors.Is(err, quantity.ErrEndless) {
		t.Error(err)
	}
	if _, _, err := d.Decode(unnamed, nil, &corev1.Pod{}); !errors.Is(err, quantity.ErrEndless) {
		t.Error(err)
	}
}

// The two numbers have the same length, so replacing one keeps the message's length prefixes valid.
func TestProtobuf(t *testing.T) {
	const harmless = "1234567890123"
	p := &corev1.Pod{Spec: corev1.PodSpec{Overhead: corev1.ResourceList{"cpu": resource.MustParse(harmless)}}}
	p.SetGroupVersionKind(corev1.SchemeGroupVersion.WithKind("Pod"))
	body, err := runtime.Encode(protobuf.NewSerializer(kubescheme.Scheme, kubescheme.Scheme), p)
	if err != nil {
		t.Fatal(err)
	}
	d := quantity.Decoder(serializer.NewCodecFactory(kubescheme.Scheme).UniversalDeserializer(), kubescheme.Scheme)
	if _, _, err := d.Decode(body, nil, nil); err != nil {
		t.Error(err)
	}
	if _, _, err := d.Decode([]byte(strings.Replace(string(body), harmless, unsafeNumber, 1)), nil, nil); !errors.Is(err, quantity.ErrEndless) {
		t.Error(err)
	}
}

// Any input that passes the check must parse quickly.
func FuzzJSON(f *testing.F) {
	for _, s := range []string{"1", unsafeNumber, " 1e-20000", "1e999", "-0.5Ki", "1e5000", "1.e+0001", strings.Repeat("9", 299) + "e999"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, text string) {
		body, err := json.Marshal(map[string]string{"cpu": text})
		if err != nil {
			t.Fatal(err)
		}
		var list corev1.ResourceList
		if quantity.JSON(reflect.TypeOf(list), body) == nil {
			_ = json.Unmarshal(body, &list)
		}
	})
}

// Kubernetes' decoder ignores the wire types in a map entry, and lets its value extend beyond it.
func TestMalformedMapEntriesAreRefused(t *testing.T) {
	field := func(tag byte, value string) string { return string([]byte{tag, byte(len(value))}) + value }
	// A tag is the field number times 8 plus the wire type. 0x0a, 0x12 and 0x7a are the length-delimited fields 1, 2
	// and 15. In a map entry, field 1 is the key and field 2 the value.
	const limits, unknown = 0x0a, 0x7a
	key, value := field(0x0a, "cpu"), field(0x0a, "1e5000")
	for name, message := range map[string]string{
		"value as varint":    field(limits, key+field(0x10, value)),
		"key as fixed64":     field(limits, field(0x09, "cpu")+field(0x12, value)),
		"value beyond entry": field(limits, key+"\x12\x0a") + field(unknown, "") + value,
	} {
		var decoded corev1.ResourceRequirements
		_ = decoded.Unmarshal([]byte(message)) // an error comes after the quantity is parsed
		if decoded.Limits.Cpu().IsZero() {
			t.Errorf("%s: the decoder does not parse the quantity", name)
		}
		if quantity.Protobuf(reflect.TypeOf(decoded), []byte(message)) == nil {
			t.Errorf("%s passes", name)
		}
	}
}

// A message that passes must decode without parsing an endless quantity, which would hang.
func FuzzProtobuf(f *testing.F) {
	p := &corev1.Pod{Spec: corev1.PodSpec{Overhead: corev1.ResourceList{"cpu": resource.MustParse("1234567890123")}}}
	seed, err := p.Marshal()
	if err != nil {
		f.Fatal(err)
	}
	f.Add(seed)
	f.Add([]byte(strings.Replace(string(seed), "1234567890123", unsafeNumber, 1)))
	f.Fuzz(func(_ *testing.T, message []byte) {
		if quantity.Protobuf(reflect.TypeFor[corev1.Pod](), message) == nil {
			_ = new(corev1.Pod).Unmarshal(message)
		}
	})
}
