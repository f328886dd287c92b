package main

import (
	"fmt"
	"os"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/cli-runtime/pkg/printers"
	"k8s.io/client-go/rest"
	"k8s.io/kubectl/pkg/cmd/annotate"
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
	"k8s.io/kubectl/pkg/cmd/exec"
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
	"github.com/troupe-sh/troupe/cmd/internal/place"
	"github.com/troupe-sh/troupe/sdk"
)

// warningCode is the code of the Warning headers that the Kubernetes API sends.
const warningCode = 299

// newRoot is the whole command line.
func newRoot(streams genericiooptions.IOStreams) *cobra.Command {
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
	cmdutil.BehaviorOnFatal(fatal(streams.ErrOut, os.Exit))

	a := &agent{
		defaultDirs: place.Dirs{Data: place.DataDir, Run: place.RunDir},
		warnings:    printers.NewWarningPrinter(streams.ErrOut, printers.WarningPrinterOptions{Color: term.AllowsColorOutput(streams.ErrOut)}),
	}
	a.kube.register(root)
	a.registerProxy()
	flags := root.PersistentFlags()
	flags.StringVar(&a.socket, "socket", defaultSocket(), "Path of the local agent's unix socket; can also be set with TROUPE_SOCKET")
	flags.StringVar(&a.credential, "credential", os.Getenv("TROUPE_CREDENTIAL"), "Kubeconfig file from \"troupe credential create\", to connect to a remote cluster; can also be set with TROUPE_CREDENTIAL")
	flags.StringVarP(&a.namespace, "namespace", "n", "", "Namespace for this request; TROUPE_NAMESPACE sets the default")
	flags.StringVar(&a.timeout, "request-timeout", "0", "Timeout for a single API request, such as 1s or 2m; 0 means no timeout")
	warningsAsErrors := flags.Bool("warnings-as-errors", false, "Exit with an error if the server returns a warning")
	var client clientFlags
	client.register(root)

	warnings := rest.NewWarningWriter(streams.ErrOut, rest.WarningWriterOptions{Deduplicate: true, Color: term.AllowsColorOutput(streams.ErrOut)})
	root.PersistentPreRunE = func(cmd *cobra.Command, _ []string) error {
		rest.SetDefaultWarningHandler(warnings)
		cmd.SetContext(sdk.WithWarnings(cmd.Context(), func(text string) { warnings.HandleWarningHeader(warningCode, "", text) }))
		if err := a.setScope(cmd); err != nil {
			return err
		}
		return client.begin(a)
	}
	root.PersistentPostRunE = func(*cobra.Command, []string) error {
		if n := warnings.WarningCount(); n > 0 && *warningsAsErrors {
			return fmt.Errorf("--warnings-as-errors: the server returned %d warning(s)", n)
		}
		return client.end()
	}

	f := cmdutil.NewFactory(cmdutil.NewMatchVersionFlags(a)) // which also names the version that exec and logs speak
	groups := templates.CommandGroups{
		{Message: "Node Commands:", Commands: []*cobra.Command{
			newUp(a, streams),
			newDown(a, streams),
			newDoctor(a, streams),
			newImage(a, streams),
			newKubeconfig(a, streams),
		}},
		{Message: "Cluster Commands:", Commands: []*cobra.Command{
			newMembers(a, streams),
			newToken(a, streams),
			newCredential(a, streams), newCA(a, streams),
			newLeave(a, streams),
			withStateBackups(newSnapshot(a, streams), a, streams),
			newReconnect(a, streams),
			newRecover(a, streams),
			newVolume(a, streams),
			newHTTPS(a, streams),
		}},
		{Message: "Resource Commands:", Commands: []*cobra.Command{
			fromKubectl(newApply(f, streams)),
			fromKubectl(create.NewCmdCreate(f, streams)),
			fromKubectl(run.NewCmdRun(f, streams)),
			fromKubectl(newGet(a, f, streams)),
			fromKubectl(newDescribe(f, streams)),
			newHistory(a, f, streams),
			fromKubectl(events.NewCmdEvents(f, streams)),
			fromKubectl(explain.NewCmdExplain("troupe", f, streams)),
			fromKubectl(edit.NewCmdEdit(f, streams)),
			fromKubectl(patch.NewCmdPatch(f, streams)),
			fromKubectl(replace.NewCmdReplace(f, streams)),
			fromKubectl(diff.NewCmdDiff(f, streams)),
			fromKubectl(label.NewCmdLabel(f, streams)),
			fromKubectl(annotate.NewCmdAnnotate("troupe", f, streams)),
			fromKubectl(scale.NewCmdScale(f, streams)),
			fromKubectl(autoscale.NewCmdAutoscale(f, streams)),
			fromKubectl(set.NewCmdSet(f, streams)),
			fromKubectl(expose.NewCmdExposeService(f, streams)),
			fromKubectl(newRollout(f, streams)),
			newRollingUpdate(a, f, streams),
			fromKubectl(wait.NewCmdWait(f, streams)),
			fromKubectl(delete.NewCmdDelete(f, streams)),
			fromKubectl(kustomize.NewCmdKustomize(streams)),
		}},
		{Message: "Container Commands:", Commands: []*cobra.Command{
			fromKubectl(newLogs(f, streams)),
			fromKubectl(exec.NewCmdExec(f, streams)),
			fromKubectl(attach.NewCmdAttach(f, streams)),
			fromKubectl(portforward.NewCmdPortForward(f, streams)),
			fromKubectl(newCp(f, streams)),
			fromKubectl(completing(f, debug.NewCmdDebug(f, streams))),
			newTop(a, f, streams),
		}},
		{Message: "Node Maintenance Commands:", Commands: []*cobra.Command{
			fromKubectl(drain.NewCmdCordon(f, streams)),
			fromKubectl(drain.NewCmdUncordon(f, streams)),
			fromKubectl(newDrain(a, f, streams)),
			newRebalance(a, streams),
			fromKubectl(taint.NewCmdTaint(f, streams)),
		}},
		{Message: "Troubleshooting and API Commands:", Commands: []*cobra.Command{
			newWhy(a, f, streams),
			newActors(a, streams),
			newTrace(a, f, streams),
			newDashboard(a, streams),
			newLogLevel(a, streams),
			newVersion(a, streams),
			newClusterInfo(a, f, streams),
			fromKubectl(newProxy(a, f, streams)),
			fromKubectl(apiresources.NewCmdAPIResources(f, streams)),
			fromKubectl(apiresources.NewCmdAPIVersions(f, streams)),
			fromKubectl(newAuth(f, streams)),
			fromKubectl(certificates.NewCmdCertificate(f, streams)),
		}},
		{Message: "Settings Commands:", Commands: []*cobra.Command{
			fromKubectl(completion.NewCmdCompletion(streams.Out, "")),
			newConfig(f, streams),
		}},
	}
	groups.Add(root)
	templates.ActsAsRootCommand(root, []string{"options"}, groups...)
	root.AddCommand(fromKubectl(options.NewCmdOptions(streams.Out)))
	utilcomp.SetFactoryForCompletion(f)
	cmdutil.CheckErr(root.RegisterFlagCompletionFunc("namespace", func(_ *cobra.Command, _ []string, begun string) ([]string, cobra.ShellCompDirective) {
		return utilcomp.CompGetResource(f, "namespace", begun), cobra.ShellCompDirectiveNoFileComp
	}))
	rename(root)
	cmdutil.CheckErr(a.applyKuberc(root, os.Args, streams.ErrOut))
	return root
}

// completing gives a command completion that kubectl's own constructor, which
// would import itself, leaves to its root.
func completing(f cmdutil.Factory, cmd *cobra.Command) *cobra.Command {
	cmd.ValidArgsFunction = utilcomp.ResourceTypeAndNameCompletionFunc(f)
	return cmd
}

// defaultSocket is where the agent is looked for when no flag says so.
func defaultSocket() string {
	if s := os.Getenv("TROUPE_SOCKET"); s != "" {
		return s
	}
	return place.Dirs{Run: place.RunDir}.Socket()
}
