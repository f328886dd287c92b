package inspect

import (
	"context"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/cli-runtime/pkg/resource"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	utilcomp "k8s.io/kubectl/pkg/util/completion"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/sdk"
)

// NewWhy returns "troupe why".
func NewWhy(a *connection.Agent, f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	var format, from, to string
	var allNamespaces, cluster, evidence, exitCode bool
	var style treeStyle
	cmd := &cobra.Command{
		Use:   "why [TYPE NAME | TYPE/NAME | --cluster | --from POD --to SERVICE:PORT]",
		Short: "Explain what is wrong with an object, or what it is waiting for",
		Long: templates.LongDesc(`
			Explain what is wrong with an object, or what it is waiting for.

			The command queries the actor that manages the object, then follows the chain of causes across
			nodes. Without an object, it lists all waiting objects in the namespace, most severe first.

			With --evidence, it prints a Markdown report on the object's app, with specs, events, changes,
			connections and logs. It omits Secret values, but logs and configuration can contain secrets.

			With --from and --to, it follows a connection from a pod to a Service through DNS, the Service,
			its endpoints, NetworkPolicies and the listening socket, and names the first step that fails.`),
		Example: templates.Examples(`
			# Explain why a pod does not start
			troupe why pod/web-3

			# Explain what blocks a Deployment's rollout
			troupe why deployment web

			# List the waiting objects in this namespace, then in all namespaces
			troupe why
			troupe why -A

			# Collect the facts for a colleague or a bug report
			troupe why ingress shop --evidence >shop.md

			# Fail a script if anything in the namespace has a problem
			troupe why --exit-code

			# Explain why a pod cannot connect to a Service
			troupe why --from web-3 --to db:5432`),
		ValidArgsFunction: utilcomp.ResourceTypeAndNameCompletionFunc(f),
		RunE: func(cmd *cobra.Command, args []string) error {
			if allNamespaces && len(args) > 0 {
				return cmdutil.UsageErrorf(cmd, "-A cannot be used with an object")
			}
			if cluster && (allNamespaces || len(args) > 0 || from != "" || to != "") {
				return cmdutil.UsageErrorf(cmd, "--cluster cannot be used with -A, --from, --to or an object")
			}
			if evidence && (len(args) == 0 || format != "") {
				return cmdutil.UsageErrorf(cmd, "--evidence needs an object, and cannot be used with -o")
			}
			var connection *messages.CheckConnection
			if from != "" || to != "" {
				if allNamespaces || len(args) > 0 {
					return cmdutil.UsageErrorf(cmd, "--from and --to cannot be used with -A or an object")
				}
				var err error
				if connection, err = parseConnection(from, to); err != nil {
					return err
				}
			}
			c, err := a.Client()
			if err != nil {
				return err
			}
			defer c.Close()
			namespace, _, err := f.ToRawKubeConfigLoader().Namespace()
			if err != nil {
				return err
			}
			var reasons []*messages.Reason
			complete := true // false if a list lacks some objects, nodes or facts
			switch {
			case connection != nil:
				connection.Namespace = namespace
				if reasons, err = c.CheckConnection(cmd.Context(), connection); err == nil {
					err = printConnection(streams.Out, format, reasons, style)
				}
			case cluster:
				var reason *messages.Reason
				if reason, err = c.WhyCluster(cmd.Context()); err == nil {
					reasons = []*messages.Reason{reason}
					err = printReasons(streams.Out, format, reasons, style)
				}
			case evidence:
				reasons, err = printEvidence(cmd.Context(), streams.Out, c, f, namespace, args)
			case len(args) > 0:
				if reasons, err = whyAll(cmd.Context(), c, f, namespace, args); err == nil {
					err = printReasons(streams.Out, format, reasons, style)
				}
			default:
				if allNamespaces {
					namespace = ""
				}
				var list *messages.ReasonList
				if list, err = c.Waiting(cmd.Context(), namespace); err == nil {
					reasons = list.Reasons
					complete = list.More == 0 && list.UnobservedNodes == 0 && len(list.Gaps) == 0
					err = printList(streams, format, namespace, list)
				}
			}
			explainMissingLeader(cmd.Context(), streams.ErrOut, c, reasons, err)
			if err == nil && exitCode {
				cmdutil.CheckErr(exitCodeError(reasons, complete))
			}
			return err
		},
	}
	cmd.Flags().StringVarP(&format, "output", "o", "", "Output format: json or yaml")
	cmd.Flags().BoolVarP(&allNamespaces, "all-namespaces", "A", false, "List the waiting objects of all namespaces")
	cmd.Flags().StringVar(&from, "from", "", "Pod that opens the connection to check")
	cmd.Flags().StringVar(&to, "to", "", "Destination of the connection to check: SERVICE:PORT or SERVICE.NAMESPACE:PORT")
	cmd.Flags().BoolVar(&cluster, "cluster", false, "Explain the cluster as a whole: writes, state backups and expiring certificates")
	cmd.Flags().BoolVar(&evidence, "evidence", false, "Print a Markdown report of at most 32 kB on the object's app")
	cmd.Flags().BoolVar(&style.stackTraces, "stack-traces", false, "Print the stack traces in an object's logs, instead of only their errors")
	cmd.Flags().BoolVar(&exitCode, "exit-code", false, "Exit with 2 if there is a problem: a result of the severity WARNING or ERROR")
	return cmd
}

// findObjects returns the objects that args specify in kubectl's syntax.
func findObjects(f cmdutil.Factory, namespace string, args []string) ([]*resource.Info, error) {
	return f.NewBuilder().Unstructured().NamespaceParam(namespace).DefaultNamespace().
		ResourceTypeOrNameArgs(true, args...).Flatten().Do().Infos()
}

// whyAll returns the reasons for the objects that args specify.
func whyAll(ctx context.Context, c *sdk.Client, f cmdutil.Factory, namespace string, args []string) (all []*messages.Reason, err error) {
	infos, err := findObjects(f, namespace, args)
	if err != nil {
		return nil, withKeptData(ctx, c, namespace, err)
	}
	for _, info := range infos {
		r, err := c.Why(ctx, info.Mapping.Resource.GroupResource().String(), info.Namespace, info.Name)
		if err != nil {
			return nil, err
		}
		all = append(all, r)
	}
	return all, nil
}
