package connection

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"

	"github.com/spf13/cobra"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/troupe-sh/troupe/internal/agentdirs"
)

// This file decides whether a command connects to the local agent's socket or to a kubeconfig's cluster.

// Scope determines when a command prefers the agent on this host to a kubeconfig.
type Scope int

const (
	// ClusterScope follows KUBECONFIG even if this host has an agent.
	ClusterScope Scope = iota
	// NodeScope is for commands whose result depends on the node that receives them. If this
	// host has an agent, only a flag or TROUPE_CREDENTIAL sends them elsewhere.
	NodeScope
	// KubeconfigScope is NodeScope without a warning: for "troupe kubeconfig", KUBECONFIG is
	// the file to write.
	KubeconfigScope
	// HostScope never uses a kubeconfig.
	HostScope
)

// Scopes lists the commands that do not have ClusterScope. A scope includes the subcommands.
var Scopes = map[string]Scope{
	"troupe up":         HostScope,
	"troupe join":       HostScope,
	"troupe down":       HostScope,
	"troupe doctor":     HostScope,
	"troupe reconnect":  HostScope,
	"troupe recover":    HostScope,
	"troupe kubeconfig": KubeconfigScope,
	"troupe actors":     NodeScope,
	"troupe image":      NodeScope,
	"troupe log-level":  NodeScope,
	// Disaster recovery uses both, and all its steps must reach the same cluster.
	"troupe snapshot": NodeScope,
	"troupe volume":   NodeScope,
}

// target is what a command connects to.
type target struct {
	remote    *remote // nil: the agent's socket
	namespace string  // of the kubeconfig's context
	implicit  bool    // remote comes from KUBECONFIG or ~/.kube/config, and no flag selected it
	denied    bool    // remote replaces a socket that the user cannot open
	warning   string  // why the target is not the one that the user may expect
	hint      string  // what to add to an error about the socket
}

// noRemoteHint precedes the reason why no kubeconfig could be used.
const noRemoteHint = "there is no remote cluster either: "

// ScopeOf returns the scope of cmd.
func ScopeOf(cmd *cobra.Command) (scope Scope) {
	for c := cmd; c != nil && scope == ClusterScope; c = c.Parent() {
		scope = Scopes[c.CommandPath()]
	}
	return scope
}

// SetScope records the scope of the command that is about to run.
func (a *Agent) SetScope(cmd *cobra.Command) error {
	a.scope = ScopeOf(cmd)
	if a.scope == HostScope {
		return a.RestrictToHost(fmt.Sprintf("%q", cmd.CommandPath()))
	}
	return nil
}

// RestrictToHost makes the command ignore every kubeconfig. It fails if a flag asks for another
// cluster or identity; action names the operation in that error.
func (a *Agent) RestrictToHost(action string) error {
	a.scope = HostScope
	if flag := a.kube.firstGiven(slices.Concat(selectingFlags, tlsFlags, identityFlags)...); flag != "" {
		return fmt.Errorf("%s acts only on this host and does not accept --%s", action, flag)
	}
	return nil
}

// RequireExplicitTarget fails if the target is a kubeconfig that no flag selected. A restore
// that is meant for a new or purged node must not replace the state of another cluster.
func (a *Agent) RequireExplicitTarget() error {
	t, err := a.target()
	switch {
	case err != nil:
	case t.denied:
		return fmt.Errorf("permission denied on the agent's socket %s: run the command as root, or pass --context to replace the state of %s", a.Socket, t.remote.name())
	case t.implicit:
		return fmt.Errorf(`this host has no agent: start one with "troupe up", or pass --context to replace the state of %s`, t.remote.name())
	}
	return err
}

// Implicit reports whether the command has tried a kubeconfig that no flag selected.
func (a *Agent) Implicit() bool { return a.selected.implicit }

// Remote reports whether the target is a kubeconfig's cluster, and not a socket. Call it after [Agent.Check].
func (a *Agent) Remote() bool { return a.selected.remote != nil }

// Address returns the URL of the target. Call it after [Agent.Check].
func (a *Agent) Address() string {
	if r := a.selected.remote; r != nil {
		return r.address()
	}
	return "unix://" + a.Socket
}

// RemoteFlag returns the name of the flag that selects a remote cluster, or "".
func (a *Agent) RemoteFlag() string {
	if a.Credential != "" {
		return "credential"
	}
	return a.kube.firstGiven(selectingFlags...)
}

// target returns what the command connects to. The first call decides.
func (a *Agent) target() (target, error) {
	a.selectOnce.Do(func() {
		a.selected, a.selectionErr = a.selectTarget()
		if a.selectionErr == nil && a.selected.remote == nil && a.scope != HostScope && isDenied(a.Socket) {
			a.selected = a.targetWithoutSocket(thisNode(a.Socket))
		}
		if flag := a.kube.firstGiven(tlsFlags...); flag != "" && a.selectionErr == nil && a.selected.remote == nil {
			a.selectionErr = fmt.Errorf("--%s does not apply to the agent's socket: select a cluster with --kubeconfig, --context or --server", flag)
		}
	})
	return a.selected, a.selectionErr
}

// selectTarget implements the order of precedence in docs/reference/client.md.
func (a *Agent) selectTarget() (target, error) {
	kubeconfigFlag := a.kube.firstGiven(selectingFlags...)
	switch {
	case a.scope == HostScope:
		return target{}, nil
	case a.kube.file != "" && a.kube.firstGiven("credential") != "":
		return target{}, errors.New("--credential and --kubeconfig both name a kubeconfig: give only one of them")
	case a.Credential != "" && a.kube.file == "":
		return a.remoteTarget(a.Credential)
	case kubeconfigFlag != "" && a.kube.firstGiven("socket") != "":
		return target{}, fmt.Errorf("--socket names an agent on this host, and --%s names a remote cluster: give only one of them", kubeconfigFlag)
	case kubeconfigFlag != "":
		return a.remoteTarget(a.kube.file)
	case a.kube.global == nil || a.kube.firstGiven("socket") != "" || os.Getenv("TROUPE_SOCKET") != "":
		// The user has named a socket, or there is no command line (global is nil). The zero target is the socket.
		return target{}, nil
	case CanRunAgent && a.hostHasAgent():
		return a.targetOnNode(), nil
	}
	t, err := a.remoteTarget("")
	if err != nil { // commands that need no cluster still work
		return target{hint: noRemoteHint + err.Error()}, nil
	}
	t.implicit = true
	return t, nil
}

// hostHasAgent also counts a stopped agent. With another data directory, only its socket's owner file shows it.
func (a *Agent) hostHasAgent() bool {
	owner, _ := agentdirs.OwnerFile(a.Socket) // the connection reports an invalid path
	return mayExist(a.Socket) || mayExist(owner) || mayExist(a.defaultDirs.Lockfile())
}

// targetOnNode selects the target on a host that has an agent, when no flag names one.
func (a *Agent) targetOnNode() target {
	const hint = "to use a kubeconfig on this host, pass --kubeconfig or --context"
	if os.Getenv(clientcmd.RecommendedConfigPathEnvVar) == "" || a.scope == KubeconfigScope {
		return target{hint: hint}
	}
	t, err := a.remoteTarget("")
	var reason string
	switch {
	case err != nil:
		reason = err.Error()
	case !t.remote.context.writtenByTroupe():
		reason = fmt.Sprintf("context %q was not written by Troupe; pass --context to use it", t.remote.context.name)
	case a.scope == NodeScope:
		reason = "this command stays on this node by default; pass --context to send it to the kubeconfig's server"
	default:
		t.implicit = true
		return t
	}
	return target{hint: hint, warning: "using the agent on this host instead of KUBECONFIG: " + reason}
}

// remoteTarget returns the cluster of a kubeconfig. If file is empty, kubectl's defaults apply.
func (a *Agent) remoteTarget(file string) (target, error) {
	c, err := a.kube.load(file)
	t := target{namespace: c.namespace}
	if err != nil {
		return t, err
	}
	if a.Credential != "" && a.kube.file == "" {
		c.cluster.ProxyURL = "" // --credential always connects directly
	}
	if err := a.configure(c.config); err != nil {
		return t, err
	}
	failover := a.kube.overrides.ClusterInfo.Server == "" // --server turns it off
	if t.remote, err = newRemote(c, failover); err != nil {
		err = fmt.Errorf("kubeconfig context %q: %w", cmp.Or(c.name, "(none)"), err)
	}
	return t, err
}

// LinuxOnlyError is the error of a command that works only on Linux.
func LinuxOnlyError(command string) error {
	return fmt.Errorf("%q works only on Linux: run it on the node; on this computer, troupe manages a remote cluster through a kubeconfig", command)
}

// CanRunAgent reports whether this operating system can be a node.
const CanRunAgent = runtime.GOOS == "linux"
