package compose

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/kubectl/pkg/cmd/logs"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/kubectl"
)

// logPrinter holds the flags of "troupe compose logs".
type logPrinter struct {
	*options
	request  corev1.PodLogOptions
	noPrefix bool
}

func newLogs(o *options, parent *cobra.Command) *cobra.Command {
	l := &logPrinter{options: o}
	cmd := &cobra.Command{
		Use:   "logs [SERVICE...]",
		Short: "Print the logs of a Compose project",
		Long: templates.LongDesc(`
			Print what the containers of all services, or of the named ones, have written since their last start.

			After "logs", -f means --follow, and -n with a number means --tail.`),
		Example: templates.Examples(`
			# Follow one service of another file
			troupe compose -f production.yaml logs -f --tail 20 web`),
		RunE: func(cmd *cobra.Command, services []string) error { return l.run(cmd.Context(), services) },
	}
	releaseShorthand(cmd, parent, "file")
	flags := cmd.Flags()
	flags.BoolVarP(&l.request.Follow, "follow", "f", false, "Keep printing new lines, also after restarts and updates, until you interrupt the command")
	flags.BoolVarP(&l.request.Timestamps, "timestamps", "t", false, "Print the time of each line")
	flags.Func("tail", "Print only this many last `lines` of each container (default all)", l.setTail)
	flags.Func("since", "Print only the lines after this `time`, such as 42m or 2026-01-31T22:00:00Z", l.setSince)
	flags.BoolVar(&l.noPrefix, "no-log-prefix", false, "Do not start each line with its pod's name")
	flags.Bool("no-color", false, "Has no effect: the prefixes have no color")
	return cmd
}

func (l *logPrinter) setTail(value string) error {
	switch lines, err := strconv.ParseInt(value, 10, 64); {
	case value == "all", lines < 0:
		l.request.TailLines = nil
	case err != nil:
		return errors.New(`use a number of lines, or "all"`)
	default:
		l.request.TailLines = &lines
	}
	return nil
}

func (l *logPrinter) setSince(value string) error {
	since, err := time.ParseInLocation("2006-01-02T15:04:05", value, time.Local) // Docker needs no time zone
	if err != nil {
		since, err = kubectl.ParsePastTime(value, time.Now())
	}
	l.request.SinceTime = &metav1.Time{Time: since}
	return err
}

func (l *logPrinter) run(ctx context.Context, services []string) error {
	d, err := l.open(ctx, services)
	if err != nil {
		return err
	}
	defer d.client.Close()
	if len(d.workloads(nil)) == 0 {
		l.warn("%v", d.notUpError())
		return nil
	}
	if l.request.Follow {
		return l.follow(ctx, d, services)
	}
	pods, _, err := d.listPods(ctx, services)
	if err != nil {
		return err
	}
	var errs []error
	for _, pod := range pods {
		if !podMeets(pod, started) {
			l.warn(`pod %s has not started: "troupe -n %s why pod/%[1]s" shows the cause`, pod.Name, d.namespace)
		} else if err := l.print(ctx, d, pod); err != nil {
			errs = append(errs, fmt.Errorf("read the log of pod %s: %w", pod.Name, err))
		}
	}
	return errors.Join(errs...)
}

func (l *logPrinter) follow(ctx context.Context, d *deployed, services []string) error {
	selector := d.selector.String() + "," + convert.ServiceLabel // the pods of "run" lack this label
	if len(services) > 0 {
		var workloads []string
		for _, name := range services {
			workloads = append(workloads, convert.Name(name))
		}
		selector += " in (" + strings.Join(workloads, ",") + ")"
	}
	pods := kubectl.FollowedPods{Namespace: d.namespace, Selector: selector, Prefix: l.prefix}
	return pods.Follow(ctx, d.kube, &logs.LogsOptions{IOStreams: l.rawStreams(), Options: &l.request, Timestamps: l.request.Timestamps})
}

func (l *logPrinter) print(ctx context.Context, d *deployed, pod *corev1.Pod) error {
	request := l.request
	request.Container = containerNameOf(pod)
	stream, err := d.kube.CoreV1().Pods(d.namespace).GetLogs(pod.Name, &request).Stream(ctx)
	if err != nil {
		return err
	}
	defer stream.Close()
	lines, out, prefix := bufio.NewReader(stream), l.rawStreams().Out, l.prefix(pod.Name, request.Container)
	for {
		line, err := lines.ReadString('\n')
		if line != "" {
			if _, err := fmt.Fprintln(out, prefix+strings.TrimSuffix(line, "\n")); err != nil {
				return err
			}
		}
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
	}
}

func (l *logPrinter) prefix(pod, _ string) string {
	if l.noPrefix {
		return ""
	}
	return pod + " | "
}
