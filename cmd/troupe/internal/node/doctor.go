//go:build linux

package node

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/client-go/kubernetes"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/agent/config"
	"github.com/troupe-sh/troupe/agent/doctor"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/internal/agentdirs"
	"github.com/troupe-sh/troupe/internal/build"
	"github.com/troupe-sh/troupe/internal/quorum"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/sdk"
)

// checkTimeout limits a status query to the agent, and the preflight checks.
const checkTimeout = 5 * time.Second

// NewDoctor returns "troupe doctor".
func NewDoctor(a *connection.Agent, streams genericiooptions.IOStreams) *cobra.Command {
	var format string
	cmd := &cobra.Command{
		Use:   "doctor",
		Short: "Check this host for problems and suggest fixes",
		Long: templates.LongDesc(`
			Check whether this host can run an agent. The checks cover the kernel, cgroups, networking,
			containerd, free space, resource limits, the clock, address conflicts, IPv6, CNI plugins,
			and the agent if one is running. While the agent is stopped, the command also verifies the
			journal (the datastore), keys and certificates in the data directory.

			Each check prints one line: OK, WARN or FAIL, the finding, and a fix if one is needed. The
			exit code is 1 if any check fails. The command changes nothing and needs no running agent.
			Some checks need root.`),
		Example: templates.Examples(`
			# Check this host
			troupe doctor

			# Print the results as JSON
			troupe doctor -o json`),
		Args: cobra.NoArgs,
	}
	f := AddAgentFlags(cmd.Flags(), "data-dir", "run-dir", "name", "containerd", "pod-cidr", "service-cidr", "cluster-domain", "pod-network", "cni-conf-dir", "cni-bin-dir", "cni-chain")
	cmd.Flags().StringVarP(&format, "output", "o", "", "Output format: json or yaml")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if err := f.locate(explicitSocket(cmd, a)); err != nil && !errors.Is(err, agentdirs.ErrElsewhere) { // the socket may be for an agent that has never run
			return err
		}
		s := f.doctorSubject()
		a.Socket = s.Socket
		// Wait for an agent that the keeper is restarting, rather than report it as missing.
		starting, cancel := context.WithTimeout(cmd.Context(), checkTimeout)
		_, _ = runningAgent(starting, s.Dirs) // Examine reports any problem
		cancel()
		// doctor.Machine probes this host, and calls Ask for the status of the running agent.
		host := doctor.Machine{Ask: func(ctx context.Context, s doctor.Subject) (doctor.Agent, error) {
			status, err := agentStatus(ctx, a, s)
			if status.Node != "" && (err != nil || status.Disconnected != "") { // the agent responds
				status.NoLeader, status.NoLeaderRemedy = explainMissingLeader(ctx, s.Socket)
			}
			status.CAExpired = caExpiredAt(s.Dirs, time.Now())
			return status, err
		}}
		done := output.Await(streams.ErrOut, "the agent's status and the checks of this host")
		findings := doctor.Examine(cmd.Context(), host, s)
		done()
		if err := printFindings(streams.Out, format, findings); err != nil {
			return err
		}
		if !doctor.Fit(findings) { // a check has failed
			return cmdutil.ErrExit
		}
		return nil
	}
	return cmd
}

// doctorSubject returns the agent settings that the checks examine. The settings of the agent's last
// start apply, unless a flag or the configuration file overrides them.
func (f *AgentFlags) doctorSubject() doctor.Subject {
	c := f.config
	s := doctor.Subject{Dirs: c.Dirs(), Socket: c.Socket, Name: c.Name, Containerd: c.Containerd, Version: build.Version()}
	saved, hasSaved, _ := s.Dirs.Read() // the data check reports a damaged file
	usesCNI := c.PodNetwork == config.CNINetwork || c.PodNetwork == "" && saved.CNI
	s.Network = clusternet.Options{Pods6: saved.PodCIDR6, Services6: saved.ServiceCIDR6, CNI: usesCNI}
	s.SetRanges(c.PodCIDR, c.ServiceCIDR)
	switch {
	case s.Dirs.IsMember():
		s.Role = doctor.Member
	case hasSaved:
		s.Role = doctor.SingleNode
	}
	if hasSaved && s.Containerd == "" {
		s.Containerd, s.Private = saved.Containerd, saved.PrivateContainerd
	}
	setting := func(flag, given, recorded string) string {
		// The service's file need not have every setting: a node that joins gets the domain from its cluster.
		inFile := f.file != "" && (!f.fromService || given != f.flags.Lookup(flag).DefValue)
		if inFile || f.flags.Changed(flag) {
			return given
		}
		return cmp.Or(recorded, given)
	}
	s.Domain = setting("cluster-domain", c.ClusterDomain, saved.ClusterDomain)
	s.CNIConfDir = setting("cni-conf-dir", c.CNI.ConfDir, saved.CNIConfDir)
	s.CNIBinDir = setting("cni-bin-dir", c.CNI.BinDir, saved.CNIBinDir)
	s.CNIChain = setting("cni-chain", c.CNI.Chain, saved.CNIChain)
	running := config.Values{}
	_ = running.Read(s.Dirs.RunningConfig()) // missing if no agent has run since the boot
	s.ResolvConf = setting("resolv-conf", c.ResolvConf, running["resolvConf"])
	s.CertsDir = setting("certs-dir", c.CertsDir, running["certsDir"])
	s.RegistryAuth = setting("registry-auth", c.RegistryAuth, running["registryAuth"])
	s.DNSRecords, _ = config.DNS{Records: setting("dns-record", c.DNS.Records, running["dns.records"])}.Parse()
	return s
}

func printFindings(w io.Writer, format string, all []doctor.Finding) error {
	if format != "" {
		return output.Value(w, format, map[string]any{"fit": doctor.Fit(all), "checks": all})
	}
	rows := make([][]string, 0, len(all))
	for _, f := range all {
		text := f.Found
		if f.Remedy != "" {
			text += " => " + f.Remedy
		}
		rows = append(rows, []string{string(f.Status), f.Check, text})
	}
	return output.Table(w, rows)
}

// agentStatus queries the agent's version, clock skew, discovery status and node readiness.
func agentStatus(ctx context.Context, a *connection.Agent, s doctor.Subject) (out doctor.Agent, err error) {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	if errors.Is(unix.Access(s.Socket, unix.W_OK), fs.ErrPermission) {
		return out, doctor.ErrNotRoot
	}
	agentClient, err := sdk.Dial(s.Socket)
	if err != nil {
		return out, err
	}
	defer agentClient.Close()
	v, err := agentClient.Version(ctx)
	if err != nil {
		return out, err
	}
	out.Version, out.Node = v.Troupe, v.Node
	out.Skew = clockSkew(ctx, s.Socket)
	out.Discovery = discoveryStatus(ctx, s.Dirs, s.Socket)
	c, err := a.ToRESTConfig()
	if err != nil {
		return out, err
	}
	client, err := kubernetes.NewForConfig(c)
	if err != nil {
		return out, err
	}
	// The local copy of the Node stays Ready while the node is cut off from its cluster.
	if out.NotReady = certificateProblem(s.Dirs, time.Now()); out.NotReady != "" {
		return out, nil
	}
	out.Disconnected, _ = agentReadiness(ctx, client)
	node, err := client.CoreV1().Nodes().Get(ctx, v.Node, metav1.GetOptions{})
	if removal, _ := s.Dirs.Removed(); err != nil && removal != "" {
		out.NotReady = removal
		return out, nil
	}
	if err != nil {
		return out, err
	}
	ready, message := nodeReadiness(node)
	out.Ready = ready
	if !ready {
		out.NotReady = message
	}
	return out, nil
}

// explainMissingLeader returns empty strings unless the agent reports that it knows no leader.
func explainMissingLeader(ctx context.Context, socket string) (cause, remedy string) {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	c, err := sdk.Dial(socket)
	if err != nil {
		return "", ""
	}
	defer c.Close()
	list, err := c.Members(ctx)
	if err != nil || list.GetLeader() != "" {
		return "", ""
	}
	return quorum.VotersOf(list).ExplainNoLeader()
}

// clockSkew describes the clock differences between nodes that the agent's clock actor has measured. It
// returns "" if there are none or the query fails.
func clockSkew(ctx context.Context, socket string) string {
	conn, err := grpc.NewClient("unix:"+socket, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return ""
	}
	defer conn.Close()
	r, _ := messages.NewWhyClient(conn).AskActor(ctx, &messages.AskActor{Path: "node/clock"})
	var nodes []string
	for _, c := range r.GetCauses() {
		nodes = append(nodes, "node "+c.Name+" "+c.Text)
	}
	return strings.Join(nodes, "; ")
}
