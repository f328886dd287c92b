package host

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func writeResolvConf(t *testing.T, text string) string {
	file := filepath.Join(t.TempDir(), "resolv.conf")
	if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	return file
}

func TestResolvConfAsEditorsSaveIt(t *testing.T) {
	const plain = "nameserver 127.0.0.53\nnameserver fe80::1%eth0\ndomain old.test\nsearch a.test b.test\noptions ndots:2\noptions rotate\n"
	const want = "[127.0.0.53 fe80::1%eth0] [a.test b.test] [ndots:2 rotate]"
	for _, text := range []string{
		plain, "\ufeff" + plain, strings.TrimSpace(plain),
		strings.ReplaceAll(plain, "\n", "\r\n"), strings.ReplaceAll(plain, " ", "\t"),
		strings.ReplaceAll(plain, "\n", " # office\n\n; note\n  "),
	} {
		d, err := DNS(writeResolvConf(t, text))
		if got := fmt.Sprint(d.Servers, d.Searches, d.Options); err != nil || got != want {
			t.Errorf("%q: got %s, %v; want %s", text, got, err, want)
		}
	}
}

func TestInvalidResolvConf(t *testing.T) {
	for file, want := range map[string]string{
		filepath.Join(t.TempDir(), "missing"):                "no such file",
		t.TempDir():                                          "regular file",
		writeResolvConf(t, "\nnameserver"):                   "line 2: nameserver takes",
		writeResolvConf(t, "nameserver 192.0.2.1:53"):        "without a port",
		writeResolvConf(t, "nameserver 192.0.2.1 192.0.2.2"): "a line for each",
		writeResolvConf(t, "search a.test, b.test"):          "not commas",
		writeResolvConf(t, "[Resolve]\nDNS=192.0.2.1"):       `line 1: unknown keyword "[Resolve]"`,
		writeResolvConf(t, "\xff\xfen\x00"):                  "UTF-16",
	} {
		if _, err := DNS(file); err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), file) {
			t.Errorf("got %v, want an error with %q and the file's name", err, want)
		}
	}
}

// A sandbox without any DNS setting would get the host's file, so the resolver's default, ndots:1, is made explicit.
func TestEmptyResolvConfInheritsNothing(t *testing.T) {
	d, err := DNS(os.DevNull)
	if got, want := fmt.Sprint(d.Servers, d.Searches, d.Options), "[] [] [ndots:1]"; err != nil || got != want {
		t.Errorf("got %s, %v; want %s", got, err, want)
	}
}

// Pods cannot reach systemd-resolved's stub, 127.0.0.53. If it is the only resolver, its upstreams replace it. Unlike
// in a configured file, invalid lines are skipped.
func TestDefaultResolvConf(t *testing.T) {
	for name, c := range map[string]struct{ host, systemd, want string }{
		"the stub's upstreams":     {"nameserver 127.0.0.53", "nameserver 192.0.2.1", "[192.0.2.1]"},
		"a stub without upstreams": {"nameserver 127.0.0.53", "", "[127.0.0.53]"},
		"the stub and another":     {"nameserver 127.0.0.53\nnameserver 192.0.2.9", "nameserver 192.0.2.1", "[127.0.0.53 192.0.2.9]"},
		"localhost":                {"nameserver localhost", "", "[127.0.0.1]"},
		"invalid lines":            {"lookup file\nnameserver router\nnameserver 192.0.2.9 office", "", "[192.0.2.9]"},
	} {
		files := map[string]string{DefaultResolvConf: c.host, systemdResolvConf: c.systemd}
		d, err := DefaultDNS(func(file string) (string, error) {
			if files[file] == "" {
				return "", fs.ErrNotExist
			}
			return files[file], nil
		})
		if err != nil || fmt.Sprint(d.Servers) != c.want {
			t.Errorf("%s: got %v, %v; want %s", name, d.Servers, err, c.want)
		}
	}
}
