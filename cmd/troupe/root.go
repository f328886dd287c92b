package main

import (
	"fmt"
	"os"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/client-go/rest"
	"k8s.io/kubectl/pkg/cmd/apiresources"
	"k8s.io/kubectl/pkg/cmd/attach"
	"k8s.io/kubectl/pkg/cmd/autoscale"
	"k8s.io/kubectl/pkg/cmd/certificates"
	"k8s.io/kubectl/pkg/cmd/completion"
	"k8s.io/kubectl/pkg/cmd/create"
	"k8s.io/kubectl/pkg/cmd/debug"
	"k8s.io/kubectl/pkg/cmd/delete"
	"k8s.io/kubectl/pkg/cmd/diff"
	"k8s.io/kubectl/pkg/cmd/drain"
	"k8s.io/kubectl/pkg/cmd/edit"
	"k8s.io/kubectl/pkg/cmd/events"
	"k8s.io/kubectl/pkg/cmd/explain"
	"k8s.io/kubectl/pkg/cmd/expose"
	"k8s.io/kubectl/pkg/cmd/kustomize"
	"k8s.io/kubectl/pkg/cmd/label"
	"k8s.io/kubectl/pkg/cmd/options"
	"k8s.io/kubectl/pkg/cmd/patch"
	"k8s.io/kubectl/pkg/cmd/portforward"
	"k8s.io/kubectl/pkg/cmd/replace"
	"k8s.io/kubectl/pkg/cmd/run"
	"k8s.io/kubectl/pkg/cmd/scale"
	"k8s.io/kubectl/pkg/cmd/set"
	"k8s.io/kubectl/pkg/cmd/taint"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/cmd/wait"
	utilcomp "k8s.io/kubectl/pkg/util/completion"
	"k8s.io/kubectl/pkg/util/templates"
	"k8s.io/kubectl/pkg/util/term"

	_ "github.com/troupe-sh/troupe/cmd/internal/english"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/cluster"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/https"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/image"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/inspect"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/kubectl"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/manifest"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/node"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/notify"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/restart"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/upgrade"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/volume"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/wireguard"
	"github.com/troupe-sh/troupe/internal/safetext"
	"github.com/troupe-sh/troupe/sdk"
)

// warningCode is the code of the Warning headers that the Kubernetes API sends.
const warningCode = 299

// newRoot returns the root command with all its subcommands.
//
// Commands print text that other users wrote, so their streams escape control characters. A command gets the raw
// streams only if it relays another program's output, or prints just the user's own input.
func newRoot(raw genericiooptions.IOStreams) *cobra.Command {
	stdout := safetext.NewWriter(raw.Out)
	streams := genericiooptions.IOStreams{In: raw.In, Out: stdout, ErrOut: safetext.NewWriter(raw.ErrOut)}
	root := &cobra.Command{
		Use:   "troupe",
		Short: "Run Kubernetes workloads on one or more nodes",
		Long: templates.LongDesc(`
			troupe runs and manages a Troupe cluster, which accepts Kubernetes manifests. Start with
			"troupe up --detach".

			On a node, commands connect to the local agent at /run/troupe/troupe.sock. If KUBECONFIG names
			a kubeconfig written by Troupe, most commands use its cluster instead. On a host without an
			agent, they use KUBECONFIG or ~/.kube/config. Use --socket for a local agent, and --kubeconfig
			or --context for a remote cluster.`),
		SilenceErrors: true,
		SilenceUsage:  true,
		Run:           func(cmd *cobra.Command, _ []string) { _ = cmd.Help() },
	}
	cmdutil.BehaviorOnFatal(kubectl.FatalHandler(streams.ErrOut, os.Exit))
	kubectl.RejectSleepingWorkloads()

	agent := connection.New(root, raw.ErrOut)
	warningsAsErrors := root.PersistentFlags().Bool("warnings-as-errors", false, "Exit with an error if the Kubernetes API returns a warning")
	var clientFlags connection.ClientFlags
	clientFlags.Register(root)

	warnings := rest.NewWarningWriter(raw.ErrOut, rest.WarningWriterOptions{Deduplicate: true, Color: term.AllowsColorOutput(raw.ErrOut)})
	root.PersistentPreRunE = func(cmd *cobra.Command, args []string) error {
		if printsData(cmd, raw.Out) {
			stdout.Disable()
		}
		handler := escapedWarnings{next: warnings, notes: raw.ErrOut}
		rest.SetDefaultWarningHandler(handler)
		cmd.SetContext(sdk.WithWarnings(cmd.Context(), func(text string) { handler.HandleWarningHeader(warningCode, "", text) }))
		if err := agent.SetScope(cmd); err != nil {
			return err
		}
		agent.ReportSlowRequests = !kubectl.IsUpstream(cmd)
		warnOfIgnoredFlags(streams.ErrOut, invocation{cmd, args, agent})
		return clientFlags.PreRun(agent)
	}
	root.PersistentPostRunE = func(*cobra.Command, []string) error {
		if n := warnings.WarningCount(); n > 0 && *warningsAsErrors {
			return fmt.Errorf("--warnings-as-errors: the server returned %d warning(s)", n)
		}
		if output.HasServerWarnings() && *warningsAsErrors { // scripts depend on the exit code 0
			fmt.Fprintln(streams.ErrOut, "Warning: --warnings-as-errors has no effect on these warnings: it counts only those of the Kubernetes API")
		}
		return clientFlags.PostRun()
	}

	f := cmdutil.NewFactory(cmdutil.NewMatchVersionFlags(agent)) // the wrapper also sets the default API version, which exec and logs need
	groups := templates.CommandGroups{
		{Message: "Node Commands:", Commands: []*cobra.Command{
			node.NewUp(agent, streams),
			node.NewJoin(agent, streams),
			node.NewDown(agent, streams),
			node.NewDoctor(agent, streams),
			image.NewCommand(agent, streams),
			cluster.NewKubeconfig(agent, streams),
		}},
		{Message: "Cluster Commands:", Commands: []*cobra.Command{
			cluster.NewMembers(agent, streams),
			cluster.NewToken(agent, streams),
			wireguard.NewCommand(agent, streams),
			cluster.NewCredential(agent, streams), cluster.NewCA(agent, streams),
			upgrade.NewCommand(agent, streams),
			node.NewLeave(agent, streams),
			volume.NewClusterBackup(agent, streams),
			volume.WithStateBackups(cluster.NewSnapshot(agent, streams), agent, streams),
			node.NewReconnect(agent, streams),
			node.NewRecover(agent, streams),
			volume.NewCommand(agent, streams),
			https.NewCommand(agent, streams),
			notify.NewCommand(agent, streams),
		}},
		{Message: "Resource Commands:", Commands: []*cobra.Command{
			kubectl.Upstream(kubectl.NewApply(f, streams)),
			kubectl.Upstream(kubectl.WithEncodingCheck(create.NewCmdCreate(f, raw), cmdutil.CheckErr)),
			kubectl.Upstream(run.NewCmdRun(f, raw)),
			kubectl.Upstream(kubectl.NewGet(agent, f, streams)),
			kubectl.Upstream(kubectl.NewDescribe(f, streams)),
			inspect.NewHistory(agent, f, streams),
			kubectl.Upstream(events.NewCmdEvents(f, streams)),
			kubectl.Upstream(explain.NewCmdExplain("troupe", f, streams)),
			kubectl.Upstream(edit.NewCmdEdit(f, streams)),
			kubectl.Upstream(patch.NewCmdPatch(f, streams)),
			kubectl.Upstream(kubectl.WithEncodingCheck(replace.NewCmdReplace(f, streams), cmdutil.CheckErr)),
			kubectl.Upstream(kubectl.WithEncodingCheck(diff.NewCmdDiff(f, raw), cmdutil.CheckDiffErr)),
			kubectl.Upstream(label.NewCmdLabel(f, streams)),
			kubectl.Upstream(kubectl.NewAnnotate(f, streams)),
			kubectl.Upstream(scale.NewCmdScale(f, streams)),
			kubectl.Upstream(autoscale.NewCmdAutoscale(f, streams)),
			kubectl.Upstream(set.NewCmdSet(f, streams)),
			kubectl.Upstream(expose.NewCmdExposeService(f, streams)),
			kubectl.Upstream(kubectl.NewRollout(f, streams)),
			kubectl.NewRollingUpdate(agent, f, streams),
			kubectl.Upstream(wait.NewCmdWait(f, streams)),
			kubectl.Upstream(delete.NewCmdDelete(f, streams)),
			kubectl.Upstream(kustomize.NewCmdKustomize(raw)),
			compose.NewCommand(agent, streams),
			manifest.NewCheck(streams),
			manifest.NewManifest(streams),
		}},
		{Message: "Container Commands:", Commands: []*cobra.Command{
			kubectl.Upstream(kubectl.NewLogs(f, raw)),
			kubectl.Upstream(kubectl.NewExec(f, raw)),
			kubectl.Upstream(attach.NewCmdAttach(f, raw)),
			kubectl.Upstream(portforward.NewCmdPortForward(f, streams)),
			kubectl.Upstream(kubectl.NewCp(f, streams)),
			kubectl.Upstream(kubectl.WithResourceCompletion(f, debug.NewCmdDebug(f, raw))),
			restart.NewCommand(agent, f, streams),
			inspect.NewTop(agent, f, streams),
		}},
		{Message: "Node Maintenance Commands:", Commands: []*cobra.Command{
			kubectl.Upstream(drain.NewCmdCordon(f, streams)),
			kubectl.Upstream(drain.NewCmdUncordon(f, streams)),
			kubectl.Upstream(volume.NewDrain(agent, f, streams)),
			cluster.NewRebalance(agent, streams),
			kubectl.Upstream(taint.NewCmdTaint(f, streams)),
		}},
		{Message: "Troubleshooting and API Commands:", Commands: []*cobra.Command{
			inspect.NewWhy(agent, f, streams),
			inspect.NewActors(agent, streams),
			inspect.NewTrace(agent, f, streams),
			inspect.NewDashboard(agent, streams),
			inspect.NewLogLevel(agent, streams),
			inspect.NewVersion(agent, streams),
			kubectl.NewClusterInfo(agent, f, streams),
			kubectl.Upstream(kubectl.NewProxy(agent, f, streams)),
			kubectl.Upstream(apiresources.NewCmdAPIResources(f, streams)),
			kubectl.Upstream(apiresources.NewCmdAPIVersions(f, streams)),
			kubectl.Upstream(kubectl.NewAuth(f, streams)),
			kubectl.Upstream(certificates.NewCmdCertificate(f, streams)),
		}},
		{Message: "Settings Commands:", Commands: []*cobra.Command{
			kubectl.Upstream(completion.NewCmdCompletion(raw.Out, "")),
			kubectl.NewConfig(f, streams),
		}},
	}
	groups.Add(root)
	templates.ActsAsRootCommand(root, []string{"options"}, groups...)
	root.AddCommand(kubectl.Upstream(options.NewCmdOptions(raw.Out)))
	utilcomp.SetFactoryForCompletion(f)
	cmdutil.CheckErr(root.RegisterFlagCompletionFunc("namespace", func(_ *cobra.Command, _ []string, prefix string) ([]string, cobra.ShellCompDirective) {
		return utilcomp.CompGetResource(f, "namespace", prefix), cobra.ShellCompDirectiveNoFileComp
	}))
	for _, cmd := range ownCommands(root) {
		acceptCommonSpellings(cmd)
		addCompletions(cmd, agent)
	}
	kubectl.RewriteHelp(root)
	cmdutil.CheckErr(agent.ApplyKuberc(root, os.Args, streams.ErrOut))
	return root
}
