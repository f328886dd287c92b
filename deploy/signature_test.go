//go:build integration

package deploy_test

import (
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"

	"github.com/troupe-sh/troupe/deploy/signature"
)

// fakeRelease (install_test.go) returns a directory with the archive releaseName.tar.gz and its SHA256SUMS. A signature
// covers SHA256SUMS. "has signed it" is part of the script's error for a release that none of the given keys has
// signed.

func read(t *testing.T, path ...string) string {
	t.Helper()
	content, err := os.ReadFile(filepath.Join(path...))
	if err != nil {
		t.Fatal(err)
	}
	return string(content)
}

func shell(t *testing.T, dir, script string) {
	t.Helper()
	sh := exec.Command("sh", "-euc", script)
	sh.Dir = dir
	if out, err := sh.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
}

// unpack runs install.sh until it has unpacked the release, after the commands in setup. It expects
// a failure with the text want and nothing unpacked, or success if want is empty.
func unpack(t *testing.T, want, setup string, args ...string) {
	t.Helper()
	functions, found := strings.CutSuffix(read(t, "install.sh"), "main \"$@\"\n")
	if !found {
		t.Fatal("install.sh does not end with the call of main")
	}
	work := t.TempDir()
	script := functions + "parse_arguments \"$@\"; detect_platform; config=$work/none\n" + setup + "\nunpack"
	sh := exec.Command("sh", append([]string{"-c", script, "sh"}, args...)...)
	sh.Env = []string{"PATH=/usr/bin:/bin", "work=" + work}
	out, err := sh.CombinedOutput()
	_, missing := os.Stat(filepath.Join(work, releaseName))
	fails := want != ""
	if (err != nil) != fails || (missing != nil) != fails || !strings.Contains(string(out), want) {
		t.Errorf("%s %q: want %q, got %v: %s", setup, args, want, err, out)
	}
}

// signedRelease returns a release that minisign has signed with a.key. It also holds a.pub, b.key and b.pub.
func signedRelease(t *testing.T) string {
	t.Helper()
	dir := fakeRelease(t, "")
	shell(t, dir, "for k in a b; do minisign -G -W -p $k.pub -s $k.key; done; minisign -S -s a.key -m SHA256SUMS")
	return dir
}

func TestTheScriptAndTheAgentReadTheSameKeyFiles(t *testing.T) {
	dir := signedRelease(t)
	key, other := read(t, dir, "a.pub"), read(t, dir, "b.pub")
	bare := strings.Split(key, "\n")[1]
	windows := strings.ReplaceAll(key, "\n", "\r\n")
	wide, _ := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(windows)
	const invalid = "must hold only minisign public keys"
	for name, c := range map[string]struct{ text, want string }{
		"as generated":      {key, ""},
		"only the key":      {bare, ""},
		"with notes":        {"# ours\n\n  " + bare + " # until May\n", ""},
		"from Notepad":      {"\ufeff" + windows, ""},
		"from PowerShell":   {wide, ""},
		"two keys":          {other + "\ufeff" + key, ""},
		"without a newline": {strings.TrimSpace(key) + other, ""},
		"another key":       {other, "has signed it"},
		"empty":             {"", invalid},
		"one is truncated":  {key + bare[:40], invalid},
		"the secret key":    {read(t, dir, "a.key"), invalid},
	} {
		file := filepath.Join(t.TempDir(), name)
		write(t, file, c.text)
		unpack(t, c.want, "", "--release-key", file, dir)
		keys, err := signature.LoadKeys(file)
		if err == nil {
			err = keys.Verify([]byte(read(t, dir, signature.ChecksumsFile)), []byte(read(t, dir, signature.File)))
		}
		if (err == nil) != (c.want == "") {
			t.Errorf("%s: the agent's result is %v, the script's %q", name, err, c.want)
		}
	}
}

func TestTheScriptRefusesAChangedRelease(t *testing.T) {
	for change, want := range map[string]string{
		"rm SHA256SUMS.minisig":                                         "files of a signed release",
		"echo >>" + releaseName + ".tar.gz":                             "does not match its checksum",
		"echo >>" + releaseName + ".tar.gz; sha256sum *.gz >SHA256SUMS": "SHA256SUMS was changed",
		"mkdir bin; touch bin/troupe install.sh":                        "unpacked archive",
		"rm a.pub":                                                      "cannot read the file",
	} {
		dir := signedRelease(t)
		shell(t, dir, change)
		unpack(t, want, "", "--release-key="+filepath.Join(dir, "a.pub"), dir)
	}
}

// Without --release-key, install.sh reads releaseKey from the agent's configuration. It has no YAML parser, so it must
// fail on a form that it cannot read, instead of skipping the verification.
func TestTheScriptUsesTheKeyOfTheAgent(t *testing.T) {
	dir := signedRelease(t)
	for text, want := range map[string]string{
		"name: n1\nreleaseKey: \"%s/a.pub\"\n":    "",
		"\ufeffreleaseKey: '%s/a.pub' # ours\r\n": "",
		"#releaseKey: %s/b.pub":                   "",
		"releaseKey: %s/b.pub":                    "has signed it",
		"releaseKey:\n  %s/b.pub":                 "on one line",
		`{"releaseKey": "%s/b.pub"}`:              "on one line",
	} {
		config := filepath.Join(t.TempDir(), "agent.yaml")
		write(t, config, fmt.Sprintf(text, dir))
		unpack(t, want, "config="+config, dir)
	}
}

// The first path segment selects the form of the redirect. Redefining the script's function has selects curl or wget.
func TestTheScriptFollowsNoRedirectToHTTP(t *testing.T) {
	dir := fakeRelease(t, "")
	plain := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { t.Errorf("%s was requested over HTTP", r.URL) }))
	defer plain.Close()
	mux := http.NewServeMux()
	mux.Handle("/", http.FileServer(http.Dir(dir)))
	mux.HandleFunc("/{kind}/{file}", func(w http.ResponseWriter, r *http.Request) {
		targets := map[string]string{"absolute": "https://" + r.Host, "host": "//" + r.Host, "path": "", "relative": "..", "plain": plain.URL, "twice": "/plain", "loop": "/loop"}
		w.Header().Set("Location", targets[r.PathValue("kind")]+"/"+r.PathValue("file")+"?from=a/b")
		w.WriteHeader(http.StatusFound)
	})
	secure := httptest.NewTLSServer(mux)
	defer secure.Close()
	write(t, dir+"/ca", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: secure.Certificate().Raw})))
	write(t, dir+"/wgetrc", "ca_certificate="+dir+"/ca\n")
	for _, client := range []string{"curl", "wget"} {
		setup := fmt.Sprintf(`export CURL_CA_BUNDLE=%s/ca WGETRC=%[1]s/wgetrc; has() { [ $1 = %s ] || [ $1 = sha256sum ]; }`, dir, client)
		for kind, want := range map[string]string{"absolute": "", "host": "", "path": "", "relative": "", "plain": "refused a redirect", "twice": "refused a redirect", "loop": "cannot get"} {
			unpack(t, want, setup, secure.URL+"/"+kind)
		}
	}
}

func TestBusyBoxWgetInstallsOnlyWhatArrivedOverHTTPS(t *testing.T) {
	dir := fakeRelease(t, "")
	mux := http.NewServeMux()
	plain, secure := httptest.NewServer(mux), httptest.NewTLSServer(mux)
	defer plain.Close()
	defer secure.Close()
	targets := map[string]string{"absolute": secure.URL, "path": "", "plain": plain.URL, "back": plain.URL + "/absolute"}
	mux.Handle("/", http.FileServer(http.Dir(dir)))
	mux.HandleFunc("/{kind}/{file}", func(w http.ResponseWriter, r *http.Request) {
		http.Redirect(w, r, targets[r.PathValue("kind")]+"/"+r.PathValue("file"), http.StatusFound)
	})
	// BusyBox 1.35 fails to verify the test server, which has only an IP address.
	const setup = `has() { [ $1 != curl ]; }; wget() { busybox wget --no-check-certificate "$@"; }`
	for kind, want := range map[string]string{"": "", "absolute": "", "path": "", "plain": "refused a redirect", "back": "refused a redirect", "path/missing": "cannot get"} {
		unpack(t, want, setup, secure.URL+"/"+kind)
	}
}
