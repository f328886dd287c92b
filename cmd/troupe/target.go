package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/spf13/cobra"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/troupe-sh/troupe/sdk"
)

// scope determines when a command prefers the agent on this host to a kubeconfig.
type scope int

const (
	// clusterScope follows KUBECONFIG even if this host has an agent.
	clusterScope scope = iota
	// nodeScope is for commands whose result depends on the node that receives them. If this
	// host has an agent, only a flag or TROUPE_CREDENTIAL sends them elsewhere.
	nodeScope
	// kubeconfigScope is nodeScope without a warning: for "troupe kubeconfig", KUBECONFIG is
	// the file to write.
	kubeconfigScope
	// hostScope never uses a kubeconfig.
	hostScope
)

// scopes lists the commands that do not have clusterScope. A scope includes the subcommands.
var scopes = map[string]scope{
	"troupe up":         hostScope,
	"troupe down":       hostScope,
	"troupe doctor":     hostScope,
	"troupe reconnect":  hostScope,
	"troupe recover":    hostScope,
	"troupe kubeconfig": kubeconfigScope,
	"troupe actors":     nodeScope,
	"troupe image":      nodeScope,
	"troupe log-level":  nodeScope,
	// Disaster recovery uses both, and all its steps must reach the same cluster.
	"troupe snapshot": nodeScope,
	"troupe volume":   nodeScope,
}

// target is what a command connects to.
type target struct {
	remote    *remote // nil: the agent's socket
	namespace string  // of the kubeconfig's context
	implicit  bool    // remote comes from KUBECONFIG or ~/.kube/config, and no flag selected it
	warning   string  // why the socket is used although KUBECONFIG is set
	hint      string  // what to add to an error about the socket
}

// noRemoteHint precedes the reason why no kubeconfig could be used.
const noRemoteHint = "there is no remote cluster either: "

// setScope records the scope of the command that is about to run.
func (a *agent) setScope(cmd *cobra.Command) error {
	for c := cmd; c != nil && a.scope == clusterScope; c = c.Parent() {
		a.scope = scopes[c.CommandPath()]
	}
	if a.scope == hostScope {
		return a.restrictToHost(fmt.Sprintf("%q", cmd.CommandPath()))
	}
	return nil
}

// restrictToHost makes the command ignore every kubeconfig. It fails if a flag asks for another
// cluster or identity; action names the operation in that error.
func (a *agent) restrictToHost(action string) error {
	a.scope = hostScope
	if flag := a.kube.given(slices.Concat(selectingFlags, tlsFlags, identityFlags)...); flag != "" {
		return fmt.Errorf("%s acts only on this host and does not accept --%s", action, flag)
	}
	return nil
}

// requireExplicitTarget fails if the target is a kubeconfig that no flag selected. A restore
// that is meant for a new or purged node must not replace the state of another cluster.
func (a *agent) requireExplicitTarget() error {
	t, err := a.target()
	if err == nil && t.implicit {
		return fmt.Errorf(`this host has no agent: start one with "troupe up", or pass --context to replace the state of %s`, t.remote.name())
	}
	return err
}

// remoteFlag returns the name of the flag that selects a remote cluster, or "".
func (a *agent) remoteFlag() string {
	if a.credential != "" {
		return "credential"
	}
	return a.kube.given(selectingFlags...)
}

// target returns what the command connects to. The first call decides.
func (a *agent) target() (target, error) {
	a.selection.Do(func() {
		a.selected, a.selectionErr = a.selectTarget()
		if flag := a.kube.given(tlsFlags...); flag != "" && a.selectionErr == nil && a.selected.remote == nil {
			a.selectionErr = fmt.Errorf("--%s does not apply to the agent's socket: select a cluster with --kubeconfig, --context or --server", flag)
		}
	})
	return a.selected, a.selectionErr
}

// selectTarget implements the order of precedence in docs/security/access.md.
func (a *agent) selectTarget() (target, error) {
	selecting := a.kube.given(selectingFlags...)
	switch {
	case a.scope == hostScope:
		return target{}, nil
	case a.kube.file != "" && a.kube.given("credential") != "":
		return target{}, errors.New("--credential and --kubeconfig both name a kubeconfig: give only one of them")
	case a.credential != "" && a.kube.file == "":
		return a.remoteTarget(a.credential)
	case selecting != "" && a.kube.given("socket") != "":
		return target{}, fmt.Errorf("--socket names an agent on this host, and --%s names a remote cluster: give only one of them", selecting)
	case selecting != "":
		return a.remoteTarget(a.kube.file)
	case a.kube.global == nil || a.kube.given("socket") != "" || os.Getenv("TROUPE_SOCKET") != "":
		return target{}, nil
	case canRunAgent && (mayExist(a.socket) || mayExist(a.defaultDirs.Lockfile())): // a stopped agent counts
		return a.targetOnNode(), nil
	}
	t, err := a.remoteTarget("")
	if err != nil { // commands that need no cluster still work
		return target{hint: noRemoteHint + err.Error()}, nil
	}
	t.implicit = true
	return t, nil
}

// targetOnNode selects the target on a host that has an agent, when no flag names one.
func (a *agent) targetOnNode() target {
	const hint = "to use a kubeconfig on this host, pass --kubeconfig or --context"
	if os.Getenv(clientcmd.RecommendedConfigPathEnvVar) == "" || a.scope == kubeconfigScope {
		return target{hint: hint}
	}
	t, err := a.remoteTarget("")
	var reason string
	switch {
	case err != nil:
		reason = err.Error()
	case t.remote.context.cluster.Extensions[sdk.ServersExtension] == nil:
		reason = fmt.Sprintf("context %q was not written by Troupe; pass --context to use it", t.remote.context.name)
	case a.scope == nodeScope:
		reason = "this command stays on this node by default; pass --context to send it to the kubeconfig's server"
	default:
		t.implicit = true
		return t
	}
	return target{hint: hint, warning: "using the agent on this host instead of KUBECONFIG: " + reason}
}

// remoteTarget returns the cluster of a kubeconfig. If file is empty, kubectl's defaults apply.
func (a *agent) remoteTarget(file string) (target, error) {
	c, err := a.kube.load(file)
	t := target{namespace: c.namespace}
	if err != nil {
		return t, err
	}
	if a.credential != "" && a.kube.file == "" {
		c.cluster.ProxyURL = "" // --credential always connects directly
	}
	if err := a.configure(c.config); err != nil {
		return t, err
	}
	if t.remote, err = newRemote(c, a.kube.overrides.ClusterInfo.Server == ""); err != nil {
		err = fmt.Errorf("kubeconfig context %q: %w", cmp.Or(c.name, "(none)"), err)
	}
	return t, err
}
