package connection

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/troupe-sh/troupe/internal/agentdirs"
	"github.com/troupe-sh/troupe/internal/envtest"
)

func TestMain(m *testing.M) { os.Exit(envtest.Run(m)) }

func TestMatchVersion(t *testing.T) {
	if matchVersion("v1.37.0+troupe", "v1.36.3") == nil {
		t.Error("different Kubernetes versions match")
	}
}

// writeFile creates a file in a new directory and returns its path.
func writeFile(t *testing.T, name, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(path, []byte(content), 0o700); err != nil {
		t.Fatal(err)
	}
	return path
}

// A command uses either the local agent's socket or a kubeconfig, depending on flags, the environment and the command's
// scope. Each kubeconfig's server is named after its source; "foreign" was not written by Troupe. The test only reads
// files, and connects to nothing. A "laptop" has no agent. On a host with one, the default scope still follows
// KUBECONFIG, NodeScope ignores it with a warning, and KubeconfigScope ignores it silently. HostScope never uses a
// kubeconfig. want is a prefix of the server's URL, of "socket; HINT" or of the error.
func TestTargetPrecedence(t *testing.T) {
	kubeconfig := func(name, extensions string) string {
		return writeFile(t, name, `{current-context: x, contexts: [{name: x, context: {cluster: c}}],
clusters: [{name: c, cluster: {server: "https://`+name+`.invalid", extensions: [`+extensions+`]}}]}`)
	}
	const servers = `{name: troupe.sh/cluster, extension: {servers: ["other.invalid:7420"]}}`
	array := kubeconfig("array", `{name: troupe.sh/servers, extension: ["other.invalid:7420"]}`)
	env, flag, foreign := kubeconfig("env", servers), kubeconfig("flag", servers), kubeconfig("foreign", "")
	missing := filepath.Join(t.TempDir(), "missing")
	home := clientcmd.RecommendedHomeFile
	t.Cleanup(func() { clientcmd.RecommendedHomeFile = home })
	clientcmd.RecommendedHomeFile = kubeconfig("home", servers)

	for _, c := range []struct {
		name                     string
		host                     string // "running", "stopped" or "moved" if it has an agent
		env, socket, credentials string // KUBECONFIG, TROUPE_SOCKET, TROUPE_CREDENTIAL
		scope                    Scope
		args                     []string
		want                     string
	}{
		{name: "laptop", want: "https://home.invalid"},
		{name: "laptop with KUBECONFIG", env: env, want: "https://env.invalid"},
		{name: "laptop with a handwritten KUBECONFIG", env: foreign, want: "https://foreign.invalid"},
		{name: "laptop with a missing KUBECONFIG", env: missing, want: "socket; there is no remote cluster either: kubeconfig " + missing + ": no such file"},
		{name: "laptop, node command", env: env, scope: NodeScope, want: "https://env.invalid"},
		{name: "laptop, host command", env: env, credentials: flag, scope: HostScope, want: "socket; "},
		{name: "node", host: "running", want: "socket; to use a kubeconfig"},
		{name: "stopped node", host: "stopped", want: "socket; to use a kubeconfig"},
		{name: "stopped node with another data directory", host: "moved", want: "socket; to use a kubeconfig"},
		{name: "node with KUBECONFIG", host: "running", env: env, want: "https://env.invalid"},
		// A host with an agent follows KUBECONFIG only if the file is readable and has one of Troupe's extensions.
		{name: "node with the other extension", host: "running", env: array, want: "https://array.invalid"},
		{name: "node with a foreign KUBECONFIG", host: "running", env: foreign, want: "socket with a warning"},
		{name: "node with a missing KUBECONFIG", host: "running", env: missing, want: "socket with a warning"},
		{name: "node command", host: "running", env: env, scope: NodeScope, want: "socket with a warning"},
		{name: "node command with a flag", host: "running", env: env, scope: NodeScope, args: []string{"--context=x"}, want: "https://env.invalid"},
		{name: "troupe kubeconfig", host: "running", env: env, scope: KubeconfigScope, want: "socket; to use a kubeconfig"},
		{name: "node with --context", host: "running", args: []string{"--context=x"}, want: "https://home.invalid"},
		{name: "node with --token", host: "running", args: []string{"--token=t"}, want: "socket; "},
		{name: "TROUPE_SOCKET", env: env, socket: "s", want: "socket; "},
		{name: "--socket", env: env, args: []string{"--socket=s"}, want: "socket; "},
		{name: "--kubeconfig", env: env, socket: "s", credentials: foreign, args: []string{"--kubeconfig", flag}, want: "https://flag.invalid"},
		{name: "TROUPE_CREDENTIAL", env: env, credentials: flag, args: []string{"--socket=s"}, want: "https://flag.invalid"},
		{name: "--server without a file", env: missing, args: []string{"-s", "https://server.invalid"}, want: "https://server.invalid"},
		{name: "two files", args: []string{"--credential", env, "--kubeconfig", flag}, want: "--credential and --kubeconfig both"},
		{name: "--socket and --context", args: []string{"--socket=s", "--context=x"}, want: "--socket names an agent on this host"},
		{name: "TLS on the socket", host: "running", args: []string{"--client-key=k"}, want: "--client-key does not apply"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Setenv("KUBECONFIG", c.env)
			t.Setenv("TROUPE_SOCKET", c.socket)
			a, root := &Agent{scope: c.scope, defaultDirs: agentdirs.Dirs{Data: t.TempDir(), Run: t.TempDir()}}, &cobra.Command{}
			a.kube.register(root)
			root.PersistentFlags().StringVar(&a.Socket, "socket", a.defaultDirs.Socket(), "")
			root.PersistentFlags().StringVar(&a.Credential, "credential", c.credentials, "")
			if file := map[string]string{"running": a.Socket, "stopped": a.defaultDirs.Lockfile(), "moved": a.Socket + ".json"}[c.host]; file != "" {
				if err := os.WriteFile(file, nil, 0o600); err != nil {
					t.Fatal(err)
				}
			}
			if err := root.ParseFlags(c.args); err != nil {
				t.Fatal(err)
			}
			var got string
			switch selected, err := a.target(); {
			case err != nil:
				got = err.Error()
			case selected.remote != nil:
				got = selected.remote.address()
			case selected.warning != "":
				got = "socket with a warning"
			default:
				got = "socket; " + selected.hint
			}
			if !strings.HasPrefix(got, c.want) {
				t.Errorf("got %q, want %q", got, c.want)
			}
			if strings.HasPrefix(got, "https://") {
				// A restore replaces a cluster's state, so it refuses a remote cluster that was selected implicitly.
				explicit := len(c.args) > 0 || c.credentials != ""
				if err := a.RequireExplicitTarget(); (err == nil) != explicit {
					t.Errorf("a restore: %v, want allowed: %t", err, explicit)
				}
			}
		})
	}
}

func TestNamespacePrecedence(t *testing.T) {
	file := filepath.Join(t.TempDir(), "ann.kubeconfig")
	if err := os.WriteFile(file, []byte("{contexts: [{name: x, context: {namespace: context}}], current-context: x}"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ flag, variable, credential, want string }{
		{"flag", "variable", file, "flag"},
		{"", "variable", file, "variable"},
		{"", "", file, "context"},
		{"", "", "", "default"},
	} {
		t.Setenv("TROUPE_NAMESPACE", c.variable)
		a := &Agent{namespace: c.flag, Credential: c.credential}
		if got, _, err := a.ToRawKubeConfigLoader().Namespace(); err != nil || got != c.want {
			t.Errorf("%+v: %s, %v", c, got, err)
		}
	}
}
