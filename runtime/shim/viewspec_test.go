package shim

import (
	"os"
	"slices"
	"testing"
)

// runc starts faster in a view, a mount namespace with only the host paths that it needs. Each key is part of an OCI
// config. nil means that no view can be used, because the container may need other paths or mount propagation.
func TestViewSpecListsThePathsThatRuncNeeds(t *testing.T) {
	for rest, want := range map[string][]string{
		`"mounts": [{"type": "proc", "source": "proc"}, {"type": "bind", "source": "/a"}, {"source": "/b", "options": ["rbind"]}],
		 "linux": {"namespaces": [{"type": "pid"}, {"type": "network", "path": "/net"}]}, "hooks": {"prestart": []}`: {"/a", "/b", "/net"},
		`"hooks": {"createContainer": [{"path": "/hook"}]}`:                    nil,
		`"linux": {"rootfsPropagation": "rshared"}`:                            nil,
		`"linux": {"seccomp": {"listenerPath": "/agent"}}`:                     nil,
		`"mounts": [{"type": "bind", "source": "/a", "options": ["rslave"]}]`:  nil,
		`"mounts": [{"type": "overlay", "options": ["lowerdir=/one:/other"]}]`: nil,
	} {
		// The annotation names the empty mount namespace from which views are cloned.
		b := bundle(t.TempDir())
		if err := os.WriteFile(b.file("config.json"), []byte(`{"annotations": {"troupe.sh/blank-mounts": "/blank"}, `+rest+`}`), 0o600); err != nil {
			t.Fatal(err)
		}
		c, err := b.config()
		if s := c.viewSpec(b); err != nil || !slices.Equal(s.startPaths, want) || (s.blankNamespace == "") != (want == nil) {
			t.Errorf("%s: unexpected view %+v, %v", rest, s, err)
		}
	}
}
