package compose

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/api/sleep"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
)

// ps holds the flags of "troupe compose ps".
type ps struct {
	*options
	all, quiet bool
	format     string
}

// containerRow is a line of "ps". Except for Node, its fields have the names that Docker's JSON has.
type containerRow struct {
	ID, Name         string // both are the pod's name
	Project, Service string
	Image, Node      string
	State            containerState
	Status, Health   string
	ExitCode         int32
	Ports            string
	Publishers       []publisher
}

// publisher is a published port.
type publisher struct {
	URL                       string // an IP address
	TargetPort, PublishedPort int32
	Protocol                  string
}

func newPs(o *options) *cobra.Command {
	p := &ps{options: o}
	cmd := &cobra.Command{
		Use:   "ps [SERVICE...]",
		Short: "List the containers of a Compose project",
		Long: templates.LongDesc(`
			List the containers of all services, or of the named ones. Each container is a pod, whose
			name works in Troupe's other commands.`),
		RunE: func(cmd *cobra.Command, services []string) error { return p.run(cmd.Context(), services) },
	}
	flags := cmd.Flags()
	flags.BoolVarP(&p.all, "all", "a", false, `Also list the containers that have exited, and those of "run"`)
	flags.BoolVarP(&p.quiet, "quiet", "q", false, "Print only the pods' names")
	flags.StringVar(&p.format, "format", formatTable, "Output format: table, or json for one object per line")
	return cmd
}

func (p *ps) run(ctx context.Context, services []string) error {
	if err := checkFormat(p.format, formatTable, output.JSON); err != nil {
		return err
	}
	d, err := p.open(ctx, services)
	if err != nil {
		return err
	}
	defer d.client.Close()
	pods, oneOffs, err := d.listPods(ctx, services)
	if err != nil {
		return err
	}
	if p.all {
		pods = append(pods, oneOffs...)
	}
	lost, err := lostNodes(ctx, d.kube, pods)
	if err != nil {
		return err
	}
	var rows []containerRow
	for _, pod := range pods {
		row := d.rowOf(pod, time.Now())
		if isOnLostNode(pod, lost) {
			row.State, row.Status, row.Health = stateUnknown, "Unknown (node is unreachable)", ""
		}
		if p.all || row.State != stateExited {
			rows = append(rows, row)
		}
	}
	for _, workload := range d.workloads(services) {
		if sleep.Asleep(workload) {
			p.printLine(p.ErrOut, fmt.Sprintf("Note: service %q is sleeping, and has no container", d.serviceNames[workload.GetName()]))
		}
	}
	return p.print(rows)
}

func (p *ps) print(rows []containerRow) error {
	switch {
	case p.quiet:
		for _, row := range rows {
			p.report("%s", row.Name)
		}
		return nil
	case p.format == output.JSON:
		for _, row := range rows {
			if err := json.NewEncoder(p.Out).Encode(row); err != nil {
				return err
			}
		}
		return nil
	}
	table := [][]string{{"NAME", "IMAGE", "SERVICE", "NODE", "STATUS", "PORTS"}}
	for _, row := range rows {
		table = append(table, []string{row.Name, row.Image, row.Service, row.Node, row.Status, row.Ports})
	}
	return output.Table(p.Out, table)
}

func (d *deployed) rowOf(pod *corev1.Pod, now time.Time) containerRow {
	row := containerRow{
		ID:         pod.Name,
		Name:       pod.Name,
		Project:    d.projectName,
		Service:    cmp.Or(d.serviceNames[containerNameOf(pod)], containerNameOf(pod)),
		Image:      imageNameOf(pod.Annotations, pod.Spec.Containers[0]),
		Node:       pod.Spec.NodeName,
		State:      containerStateOf(pod),
		Status:     describeState(pod, now),
		Health:     healthOf(pod, now),
		Publishers: d.publishersOf(pod),
	}
	if exit := lastExitOf(pod); exit != nil {
		row.ExitCode = exit.ExitCode
	}
	var ports []string
	for _, p := range row.Publishers {
		ports = append(ports, fmt.Sprintf("%s->%d/%s", net.JoinHostPort(p.URL, fmt.Sprint(p.PublishedPort)), p.TargetPort, p.Protocol))
	}
	row.Ports = strings.Join(ports, ", ")
	return row
}

func (d *deployed) publishersOf(pod *corev1.Pod) []publisher {
	const anyAddress = "0.0.0.0"
	publishers := []publisher{}
	for _, port := range pod.Spec.Containers[0].Ports {
		publishers = append(publishers, publisher{cmp.Or(port.HostIP, anyAddress), port.ContainerPort, port.HostPort, strings.ToLower(string(port.Protocol))})
	}
	for _, service := range ofKind(d.owned, kindService) {
		if serviceOf(service) != serviceOf(pod) || !publishesPorts(service) {
			continue
		}
		spec := decode[corev1.ServiceSpec](service, "spec")
		for _, port := range spec.Ports {
			published := port.Port
			if spec.Type == corev1.ServiceTypeNodePort {
				published = port.NodePort
			}
			publishers = append(publishers, publisher{anyAddress, port.TargetPort.IntVal, published, strings.ToLower(string(port.Protocol))})
		}
	}
	return publishers
}
