package kubectl

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	corev1client "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/kubectl/pkg/cmd/logs"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
)

const logsHelp = `

A deleted pod's logs are kept on its node, by default for a day. With --all-pods and --follow, the command also
follows the pods that a workload creates later, until you interrupt it.`

// NewLogs is kubectl's logs command, which also reads deleted pods and follows a workload across rollouts.
func NewLogs(f cmdutil.Factory, streams genericiooptions.IOStreams) *cobra.Command {
	// kubectl's constructor hides its options, so the flags are bound again to options of our own.
	upstream := logs.NewCmdLogs(f, streams)
	o := logs.NewLogsOptions(streams)
	var deleted bool
	cmd := &cobra.Command{
		Use: upstream.Use, DisableFlagsInUseLine: true, Short: upstream.Short, Long: upstream.Long + logsHelp, Example: upstream.Example, ValidArgsFunction: upstream.ValidArgsFunction,
		Run: func(cmd *cobra.Command, args []string) { cmdutil.CheckErr(runLogs(cmd, f, o, args, deleted)) },
	}
	o.AddFlags(cmd)
	cmd.Flags().BoolVar(&deleted, "deleted", false, "Print the logs of the last deleted pod of this name, even if a new pod has the name now.")
	return cmd
}

// runLogs handles deleted pods and following a workload itself, and leaves all other cases to kubectl.
func runLogs(cmd *cobra.Command, f cmdutil.Factory, o *logs.LogsOptions, args []string, deleted bool) error {
	// Complete sets o.Options before it looks up the object. If only that lookup fails, the options are usable,
	// and the logs of a deleted pod may still exist.
	lookupErr := o.Complete(f, cmd, args)
	name, isPod := podNameOf(o.ResourceArg)
	podMissing := isPod && o.Options != nil && apierrors.IsNotFound(lookupErr)
	switch {
	case lookupErr != nil && !podMissing:
		return lookupErr
	case deleted && !isPod:
		return cmdutil.UsageErrorf(cmd, "--deleted requires the name of a pod")
	}
	if err := o.Validate(); err != nil {
		return err
	}
	endless := o.Follow && !o.Previous && o.LimitBytes == 0
	followsWorkload := endless && o.AllPods && replacesPods(o.Object)
	if !podMissing && !deleted && !followsWorkload {
		return o.RunLogsContext(cmd.Context())
	}
	client, err := f.KubernetesClientSet()
	if err != nil {
		return err
	}
	if followsWorkload {
		if err := checkAwake(o.Object); err != nil {
			fmt.Fprintf(o.ErrOut, "Waiting for pods: %v\n", err)
		}
		return followWorkload(cmd, client, o)
	}
	err = printDeletedLogs(cmd.Context(), client.CoreV1().Pods(o.Namespace), name, o)
	if podMissing && (apierrors.IsNotFound(err) || apierrors.IsForbidden(err)) {
		return lookupErr
	}
	return err
}

// podNameOf returns the pod that an argument such as NAME or pod/NAME refers to.
func podNameOf(arg string) (string, bool) {
	kind, name, typed := strings.Cut(arg, "/")
	if !typed {
		return arg, arg != ""
	}
	return name, kind == "pod" || kind == "pods" || kind == "po"
}

// printDeletedLogs uses Troupe's query parameter "deleted" of the log subresource: "true" reads a
// deleted pod's log, and "containers" lists that pod's containers.
func printDeletedLogs(ctx context.Context, pods corev1client.PodInterface, name string, o *logs.LogsOptions) error {
	options := *o.Options.(*corev1.PodLogOptions)
	containers := []string{options.Container}
	if o.AllContainers {
		list := pods.GetLogs(name, &corev1.PodLogOptions{}).Param("deleted", "containers").Do(ctx)
		if err := list.Error(); err != nil {
			return err
		}
		names, _ := list.Raw()
		containers = strings.Fields(string(names))
	}
	for _, container := range containers {
		options.Container = container
		out := o.Out
		if o.Prefix {
			out = prefixedLines{logPrefix(name, options.Container), out}
		}
		err := logs.DefaultConsumeRequest(ctx, pods.GetLogs(name, &options).Param("deleted", "true"), out)
		if len(containers) > 1 && apierrors.IsGone(err) { // the other containers may have run
			fmt.Fprintf(o.ErrOut, "Warning: %v\n", err)
		} else if err != nil {
			return err
		}
	}
	return nil
}

func logPrefix(pod, container string) string {
	return "[" + strings.TrimSuffix("pod/"+pod+"/"+container, "/") + "] "
}

// prefixedLines expects one line per write.
type prefixedLines struct {
	prefix string
	out    io.Writer
}

// Write implements [io.Writer].
func (w prefixedLines) Write(line []byte) (int, error) {
	if len(line) == 0 {
		return 0, nil
	}
	_, err := io.WriteString(w.out, w.prefix+string(line))
	return len(line), err
}
