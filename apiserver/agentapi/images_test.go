package agentapi

import (
	"context"
	"slices"
	"testing"

	"google.golang.org/grpc/metadata"

	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/container/fake"
)

// recordingCatalog records its calls.
type recordingCatalog struct {
	Catalog
	calls []string
}

func (c *recordingCatalog) Withdraw(context.Context, string) (bool, string, error) {
	c.calls = append(c.calls, "withdraw")
	return true, "", nil
}

func (c *recordingCatalog) WithdrawName(context.Context, string) (string, error) {
	c.calls = append(c.calls, "withdraw name")
	return "", nil
}

func (c *recordingCatalog) CopiesDeleted() { c.calls = append(c.calls, "deleted") }

// Pulling or removing an image normally also withdraws that name from the cluster's catalog of pushed images. A call
// that names a node in its metadata changes only that node's copy.
// The pull and the removal each end with "deleted", which tells the catalog that local copies may have changed.
func TestACallForOneNodeWithdrawsNoClusterImage(t *testing.T) {
	for node, want := range map[string][]string{"": {"withdraw name", "deleted", "withdraw", "deleted"}, "n1": {"deleted", "deleted"}} {
		catalog, runtime := &recordingCatalog{}, fake.New(fake.Options{})
		s := &Server{deps: Deps{Catalog: catalog, Runtime: runtime}}
		ctx := metadata.NewIncomingContext(t.Context(), metadata.Pairs("troupe-node", node))
		if _, err := s.withdrawPulledName(ctx, "web:1"); err != nil {
			t.Fatal(err)
		}
		_, _ = s.removeImage(ctx, &messages.RemoveImage{Name: "web:1"}) // the node has no copy
		if !slices.Equal(catalog.calls, want) {
			t.Errorf("node %q: calls %q, want %q", node, catalog.calls, want)
		}
	}
}
