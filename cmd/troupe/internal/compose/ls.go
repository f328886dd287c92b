package compose

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/kubernetes"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
)

// projectRow is a line of "ls". Except for Namespace, its fields have the names that Docker's JSON has.
type projectRow struct {
	Name, Namespace, Status, ConfigFiles string
}

func newLs(o *options) *cobra.Command {
	var format string
	var quiet bool
	cmd := &cobra.Command{
		Use:   "ls",
		Short: "List the Compose projects in the cluster",
		Long: templates.LongDesc(`
			List the projects of all namespaces. With --namespace, or without permission for all of them,
			list those of one namespace.`),
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := checkFormat(format, formatTable, output.JSON); err != nil {
				return err
			}
			rows, err := o.visibleProjects(cmd.Context())
			switch {
			case err != nil:
				return err
			case quiet:
				for _, row := range rows {
					o.report("%s", row.Name)
				}
				return nil
			case format == output.JSON:
				return json.NewEncoder(o.Out).Encode(rows)
			}
			table := [][]string{{"NAME", "NAMESPACE", "STATUS", "CONFIG FILES"}}
			for _, row := range rows {
				table = append(table, []string{row.Name, row.Namespace, row.Status, row.ConfigFiles})
			}
			return output.Table(o.Out, table)
		},
	}
	flags := cmd.Flags()
	flags.BoolP("all", "a", false, "Has no effect: projects without running containers are listed too")
	flags.BoolVarP(&quiet, "quiet", "q", false, "Print only the projects' names")
	flags.StringVar(&format, "format", formatTable, "Output format: table or json")
	return cmd
}

func (o *options) visibleProjects(ctx context.Context) ([]projectRow, error) {
	if err := o.agent.Check(); err != nil { // a request's error would start with a placeholder URL
		return nil, err
	}
	config, err := o.agent.ToRESTConfig()
	if err != nil {
		return nil, err
	}
	kube, err := kubernetes.NewForConfig(config)
	if err != nil {
		return nil, err
	}
	namespace, explicit, err := o.agent.ToRawKubeConfigLoader().Namespace()
	if err != nil {
		return nil, err
	}
	if !explicit {
		if rows, err := listProjects(ctx, kube, metav1.NamespaceAll); !apierrors.IsForbidden(err) {
			return rows, err
		}
	}
	rows, err := listProjects(ctx, kube, namespace)
	if apierrors.IsForbidden(err) {
		return nil, fmt.Errorf("%w: select a namespace that you can read with --namespace", err)
	}
	return rows, err
}

// listProjects finds projects by their Services, which exist from "up" to "down" even while there are no pods.
func listProjects(ctx context.Context, kube kubernetes.Interface, namespace string) ([]projectRow, error) {
	managed := metav1.ListOptions{LabelSelector: convert.ManagedByLabel + "=" + convert.ManagedBy}
	services, err := kube.CoreV1().Services(namespace).List(ctx, managed)
	if err != nil {
		return nil, err
	}
	pods, err := kube.CoreV1().Pods(namespace).List(ctx, managed)
	if err != nil {
		return nil, err
	}
	var all []*corev1.Pod
	for i := range pods.Items {
		all = append(all, &pods.Items[i])
	}
	lost, err := lostNodes(ctx, kube, all)
	if err != nil {
		return nil, err
	}
	type projectKey struct{ name, namespace string }
	projectOf := func(o metav1.Object) projectKey {
		return projectKey{o.GetLabels()[convert.ProjectLabel], o.GetNamespace()}
	}
	origins := map[projectKey]string{}
	for _, service := range services.Items {
		k := projectOf(&service)
		origins[k] = cmp.Or(origins[k], service.Annotations[originAnnotation])
	}
	rows := []projectRow{}
	for k, origin := range origins {
		own := filter(all, func(pod *corev1.Pod) bool { return projectOf(pod) == k })
		rows = append(rows, projectRow{Name: k.name, Namespace: k.namespace, Status: countStates(own, lost), ConfigFiles: origin})
	}
	slices.SortFunc(rows, func(a, b projectRow) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Namespace, b.Namespace))
	})
	return rows, nil
}

// countStates returns a text such as "exited(1), running(2)".
func countStates(pods []*corev1.Pod, lost sets.Set[string]) string {
	counts := map[containerState]int{}
	for _, pod := range pods {
		if isOnLostNode(pod, lost) {
			counts["node unreachable"]++
		} else {
			counts[containerStateOf(pod)]++
		}
	}
	var parts []string
	for _, state := range slices.Sorted(maps.Keys(counts)) {
		parts = append(parts, fmt.Sprintf("%s(%d)", state, counts[state]))
	}
	return cmp.Or(strings.Join(parts, ", "), "no containers")
}
