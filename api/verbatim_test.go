package api_test

import (
	"bytes"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
	"k8s.io/apimachinery/pkg/api/meta"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/kubescheme"
)

// AppendItem copies a stored object into a protobuf list without decoding it. The bytes must equal those of the
// generated marshaller, in field 2 (items) of the list.
func TestAppendItemSetsTheResourceVersion(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for _, kind := range protobufKinds() {
		for length := range 140 { // includes lengths that need a two-byte varint
			o, seq := kind.New(), random.Uint64()>>random.IntN(64)
			o.SetName(strings.Repeat("n", length))
			o.SetLabels(map[string]string{"a": "b"})
			value, err := api.Encode(o)
			if err != nil {
				t.Fatal(err)
			}
			o.SetResourceVersion(strconv.FormatUint(seq, 10))
			want, _ := o.(interface{ Marshal() ([]byte, error) }).Marshal()
			want = protowire.AppendBytes(protowire.AppendTag(nil, 2, protowire.BytesType), want)
			if got, err := api.AppendItem(nil, value, seq); err != nil || !bytes.Equal(got, want) {
				t.Fatalf("%s: %v\n%q, want\n%q", kind.Kind, err, got, want)
			}
			// The last four bytes are optional fields of the envelope, so the cut must come before them.
			if cut := value[:random.IntN(len(value)-4)]; isAccepted(cut) {
				t.Fatalf("%s: a truncated value was accepted: %q", kind.Kind, cut)
			}
		}
	}
}

func isAccepted(value []byte) bool {
	_, err := api.AppendItem(nil, value, 1)
	return err == nil
}

func TestAllListsHaveTheirItemsInTheSameField(t *testing.T) {
	for _, kind := range protobufKinds() {
		list, err := kubescheme.Scheme.New(kind.GroupVersion().WithKind(kind.Kind + "List"))
		if err != nil {
			t.Fatal(err)
		}
		value, _ := api.Encode(kind.New())
		item, _ := api.AppendItem(nil, value, 1)
		if err := list.(interface{ Unmarshal([]byte) error }).Unmarshal(item); err != nil || meta.LenList(list) != 1 {
			t.Errorf("%s: decoded %v, %v; want one item", kind.Kind, list, err)
		}
	}
}
