package sdk

import (
	"testing"

	"github.com/troupe-sh/troupe/api"
)

func TestEveryKindHasItsTypeInTheSDK(t *testing.T) {
	for _, k := range api.Kinds() {
		if !k.JSON && !scheme.Recognizes(k.GroupVersionKind) { // the SDK uses only protobuf
			t.Errorf("the SDK does not know %s: add its group to scheme", k.GroupVersionKind)
		}
	}
}
