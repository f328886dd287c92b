package local

import (
	"path/filepath"
	"testing"

	"google.golang.org/grpc"

	"github.com/troupe-sh/troupe/cluster/journal/seal"
	"github.com/troupe-sh/troupe/cluster/pki"
)

func TestSharedConnectionsAreReplacedAfterARenewal(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir := t.TempDir()
	sealer, err := seal.Load(filepath.Join(dir, sealKey))
	must(err)
	store, err := pki.Open(filepath.Join(dir, pkiDir), nil)
	must(err)
	ca, err := store.Found(sealer, pki.Cluster{Name: "test", Domain: "cluster.local"}, "s1")
	must(err)
	c := &cluster{store: store, conns: map[string]*grpc.ClientConn{}}
	connection := func() *grpc.ClientConn {
		conn, err := c.connection("127.0.0.1:1") // gRPC dials only for a call
		must(err)
		t.Cleanup(func() { conn.Close() })
		return conn
	}
	first := connection()
	if connection() != first {
		t.Error("the connection is not shared")
	}
	must(store.IssueOwn(ca))
	if connection() == first {
		t.Error("the connection with the old certificate is still used")
	}
}
