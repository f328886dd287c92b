package daemon

import (
	"archive/zip"
	"bytes"
	"context"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"time"

	"k8s.io/client-go/rest"

	"github.com/troupe-sh/troupe/agent/datadir"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/internal/must"
)

// JSON lists come from the stored bytes, which earlier versions wrote with other fields.
func TestJSONListsOfEarlierFormatsMatchKubernetesEncoding(t *testing.T) {
	archive := must.Get(zip.OpenReader(format6))(t)
	defer archive.Close()
	for name, data := range map[string]fs.FS{"format 1": os.DirFS(format1), "format 6": archive} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			must.Succeed(t, os.CopyFS(dir, data))
			must.Succeed(t, os.Chmod(filepath.Join(dir, datadir.SealKey), 0o600))
			_, c := startControlPlane(t, dir)
			for _, kind := range api.Kinds() {
				if !kind.JSON {
					compareJSONLists(t, c.RESTClient(), kind)
				}
			}
		})
	}
}

func compareJSONLists(t *testing.T, c rest.Interface, kind *api.Kind) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	root := "/apis"
	if kind.Group == "" {
		root = "/api"
	}
	list := func(accept string) []byte {
		body, err := c.Get().AbsPath(root, kind.Group, kind.Version, kind.Resource).SetHeader("Accept", accept).DoRaw(ctx)
		if err != nil {
			t.Fatalf("list %s: %v", kind.Resource, err)
		}
		return body
	}
	const decoded = "application/json;q=1" // a parameter selects Kubernetes' encoder
	for {
		want, got := list(decoded), list("application/json")
		if !bytes.Equal(want, list(decoded)) {
			continue // a controller wrote in between
		}
		if !bytes.Equal(got, want) {
			t.Errorf("%s:\n got %s\nwant %s", kind.Resource, got, want)
		}
		if !bytes.HasSuffix(want, []byte("]}\n")) {
			t.Errorf("%s: got %s, want an array of items at the end, even if it is empty", kind.Resource, want)
		}
		return
	}
}
