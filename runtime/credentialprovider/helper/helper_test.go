package helper_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/credentialprovider"
	"github.com/troupe-sh/troupe/runtime/credentialprovider/helper"
)

// TestMain also serves as the helper process, which runs kubelet's image credential plugins for the agent.
func TestMain(m *testing.M) {
	if len(os.Args) == 2 && os.Args[1] == credentialprovider.Command {
		if err := helper.Serve(os.Stdin); err != nil {
			os.Exit(1)
		}
		return
	}
	m.Run()
}

const header = "apiVersion: kubelet.config.k8s.io/v1\nkind: CredentialProviderConfig\nproviders:\n"

// provider returns the configuration of a plugin. "hunter" is a secret that no error may contain.
func provider(name string) string {
	return fmt.Sprintf(`- {name: %s, apiVersion: credentialprovider.kubelet.k8s.io/v1, matchImages: ["%[1]s.test"], defaultCacheDuration: 1h, env: [{name: KEY, value: hunter}]}`+"\n", name)
}

// respond is a script whose password counts its runs.
func respond(cacheDuration string) string {
	return `echo >>"$0.runs"; echo '{"apiVersion": "credentialprovider.kubelet.k8s.io/v1", "kind": "CredentialProviderResponse", "cacheKeyType": "Registry",
"cacheDuration": "` + cacheDuration + `", "auth": {"*.test": {"username": "node", "password": "run-'$(wc -l <"$0.runs")'"}}}'`
}

// install writes a plugin for each script, which matches the registry NAME.test.
func install(t *testing.T, scripts map[string]string) (p *credentialprovider.Providers, dir string) {
	t.Helper()
	dir = t.TempDir()
	for name, script := range scripts {
		write(t, filepath.Join(dir, name), "#!/bin/sh\n"+script+"\n")
		write(t, filepath.Join(dir, name+".yaml"), header+provider(name))
	}
	p, err := credentialprovider.Load(dir, dir, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Close)
	return p, dir
}

func write(t *testing.T, file, text string) {
	t.Helper()
	if err := os.WriteFile(file, []byte(text), 0o700); err != nil {
		t.Fatal(err)
	}
}

// Both images are in one registry, which is the cache key. The plugin runs twice only if its response has expired.
func TestResponsesAreCachedUntilTheyExpire(t *testing.T) {
	p, _ := install(t, map[string]string{"lasting": respond("1h"), "expiring": respond("1ns")})
	for name, want := range map[string]string{"lasting": "run-1", "expiring": "run-2"} {
		var got []container.Auth
		var err error
		for _, image := range []string{name + ".test/a:1", name + ".test/b"} {
			if matching := fmt.Sprint(p.Matching(image)); matching != "["+name+"]" {
				t.Errorf("%s matches %s", image, matching)
			}
			got, err = p.Credentials(t.Context(), name, image)
		}
		if err != nil || len(got) != 1 || got[0] != (container.Auth{Username: "node", Password: want, Provider: name}) {
			t.Errorf("%s: got %v, %v; want the password %s", name, got, err, want)
		}
	}
	if got := p.Matching("other.test/a"); got != nil {
		t.Errorf("another registry matches %v", got)
	}
}

func TestBrokenPlugins(t *testing.T) {
	const version = `"apiVersion": "credentialprovider.kubelet.k8s.io/v1", "kind": "CredentialProviderResponse"`
	for script, want := range map[string]string{
		`echo hunter; echo debug >&2; echo "no role for $KEY" >&2; exit 3`: "failed (exit status 3): no role for [redacted]",
		`kill -9 $$`:                      "failed (signal: killed)",
		`echo hunter`:                     "did not print a valid CredentialProviderResponse",
		`true`:                            "did not print a valid CredentialProviderResponse",
		`echo '{"apiVersion": "hunter"}'`: "printed a response without the apiVersion of its configuration",
		`echo '{` + version + `, "cacheKeyType": "hunter"}'`:                       "printed a response without a valid cacheKeyType",
		`echo '{` + version + `, "cacheKeyType": "Image", "cacheDuration": "0s"}'`: "returned no credentials for broken.test/a",
		`head -c 300000000 /dev/zero`:                                              "printed too much output",
		`kill -9 $PPID`:                                                            "lost its helper process: EOF",
	} {
		p, dir := install(t, map[string]string{"broken": script})
		if _, err := p.Credentials(t.Context(), "broken", "broken.test/a"); err == nil || err.Error() != "credential provider broken "+want {
			t.Errorf("%s: got %v, want %s", script, err, want)
		}
		write(t, filepath.Join(dir, "broken"), "#!/bin/sh\n"+respond("1h"))
		if _, err := p.Credentials(t.Context(), "broken", "broken.test/a"); err != nil {
			t.Errorf("%s: after the repair: %v", script, err)
		}
	}
}

func TestAHangingPluginIsKilledWithItsChildren(t *testing.T) {
	p, dir := install(t, map[string]string{"hanging": `sleep 600 >"$0.fifo" & wait`, "good": respond("1h")})
	fifo := filepath.Join(dir, "hanging.fifo")
	if err := syscall.Mkfifo(fifo, 0o600); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	result := make(chan error)
	go func() {
		_, err := p.Credentials(ctx, "hanging", "hanging.test/a")
		result <- err
	}()
	child, err := os.Open(fifo) // returns once the plugin's child runs
	if err != nil {
		t.Fatal(err)
	}
	defer child.Close()
	if _, err := p.Credentials(t.Context(), "good", "good.test/a"); err != nil {
		t.Errorf("another plugin: %v", err)
	}
	cancel()
	if err := <-result; !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want an error that says why the plugin was stopped", err)
	}
	if _, err := child.Read(make([]byte, 1)); err != io.EOF {
		t.Errorf("the child has not exited: %v", err)
	}
	p.Timeout = 200 * time.Millisecond
	if _, err := p.Credentials(t.Context(), "hanging", "hanging.test/a"); err == nil || !strings.HasSuffix(err.Error(), "did not finish within 200ms") {
		t.Errorf("got %v, want an error that says why the plugin was stopped", err)
	}
}

func TestInvalidConfigurations(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "providers.yaml")
	for text, want := range map[string]string{
		"[":                          "providers.yaml",
		header:                       "at least 1 item",
		header + "- {nmae: a}":       `unknown field "nmae"`,
		header + "- {name: a}":       "matchImages",
		header + provider("missing"): "did not exist",
		header + "- {name: a, tokenAttributes: {serviceAccountTokenAudience: a}}": "service account tokens for plugins are not supported",
	} {
		write(t, file, text)
		if err := helper.Validate(file, dir); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %s", text, err, want)
		}
	}
}
