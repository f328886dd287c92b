//go:build linux

package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/client-go/kubernetes"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/agent/doctor"
	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/internal/agentdirs"
	"github.com/troupe-sh/troupe/sdk"
)

// pollInterval is how often a command checks the agent's state.
const pollInterval = 25 * time.Millisecond

// upCommand is one run of "troupe up".
type upCommand struct {
	genericiooptions.IOStreams
	agent           *connection.Agent
	flags           *AgentFlags
	detach, restart bool
	wait            time.Duration
	waitIsSet       bool
	join            string

	dirs    agentdirs.Dirs
	trouped string // path of the executable
	service service

	progress   upProgress
	sawCatchUp atomic.Bool // the agent has reported that it is catching up with the leader
}

// NewUp returns "troupe up".
func NewUp(a *connection.Agent, streams genericiooptions.IOStreams) *cobra.Command {
	u := &upCommand{IOStreams: streams, agent: a}
	cmd := &cobra.Command{
		Use:   "up",
		Short: "Start the agent on this host",
		Long: templates.LongDesc(`
			Start the agent (trouped) on this host. The trouped binary must be in the same directory as
			troupe, or on the PATH.

			The agent runs in the foreground unless you pass --detach. With --detach, the command waits
			until the node is Ready and, for a joining server, until the server is a voting member of the
			control plane. A server that is catching up with the leader prints its progress. Unless you
			set --wait, the command waits for up to an hour while that advances.

			The command first runs the host checks of "troupe doctor", and prints a warning for each
			one that fails. If the host cannot run pods, for example without the memory cgroup, the
			node does not become Ready, and the command fails with the cause.

			If a detached agent crashes, is killed or receives SIGTERM, the keeper (a helper process that
			also collects container logs) restarts it. Pods keep running meanwhile, for example during an
			upgrade. To stop the agent permanently, use "troupe down" or "troupe leave". Sending SIGTERM to
			both the agent and the keeper, as a host shutdown does, also stops it.

			If the agent is already running, "troupe up --detach" applies changed flags by restarting only
			the agent. Flags that you omit keep their values, and an empty value unsets one. If the agent
			does not start with the new flags, it is started with the previous ones again.

			If the systemd service troupe is installed, "troupe up --detach" starts it, and stores flags in
			its file /etc/troupe/agent.yaml. That includes --data-dir, unless the service's present data
			directory holds a cluster. The agent runs outside systemd with --config, --run-dir, --socket
			or --restart=false, and with most flags if the service of a deb or rpm package is stopped.
			The command then warns what the next boot will start.

			To add a node, run "troupe token create" on a server, and pass the token to --join or to "troupe join"
			on the new node. Nodes then find each other without further services. To use Consul as well, pass
			--cluster and --consul.

			To run several agents on one host, give each its own network namespace, directories and name.`),
		Example: templates.Examples(`
			# Start a single-node cluster in the background
			troupe up --detach

			# Join a cluster, with a token from "troupe token create" on one of its servers
			troupe up --detach --join TOKEN

			# Start a cluster that nodes at other sites can join, also from behind NAT
			troupe up --detach --advertise 203.0.113.1 --wireguard

			# Make the API of a running node reachable under a DNS name
			troupe up --detach --advertise 10.0.0.1 --tls-san api.example.org

			# Create a cluster whose nodes also discover each other through Consul
			troupe up --detach --consul 10.0.0.9:8500 --cluster main

			# Start a second agent on this host, in its own network namespace
			nsenter --net=/run/netns/b troupe up --detach --name b --data-dir /var/lib/b --run-dir /run/b`),
		Args: cobra.NoArgs,
	}
	const detach = false
	u.addFlags(cmd, detach)
	cmd.Flags().StringVar(&u.join, "join", "", "Join token from \"troupe token create\"; a node that is still a member only takes the servers' addresses from it")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		u.join = strings.TrimSpace(u.join)
		if u.join == "" && cmd.Flags().Changed("join") {
			return errors.New("--join is empty: pass a token from \"troupe token create\", or omit --join to create a new cluster")
		}
		return u.execute(cmd)
	}
	return cmd
}

// addFlags adds the flags that "troupe up" and "troupe join" share. detach is the default of --detach.
func (u *upCommand) addFlags(cmd *cobra.Command, detach bool) {
	u.flags = AddAgentFlags(cmd.Flags())
	cmd.Flags().BoolVarP(&u.detach, "detach", "d", detach, "Run the agent in the background")
	cmd.Flags().BoolVar(&u.restart, "restart", true, "With --detach: restart the agent if it exits for any reason other than \"troupe down\" or \"troupe leave\"")
	cmd.Flags().DurationVar(&u.wait, "wait", time.Minute, "With --detach: maximum time to wait for the node to become Ready")
}

// execute starts or updates the agent, and reports the result.
func (u *upCommand) execute(cmd *cobra.Command) error {
	ctx := cmd.Context()
	stopProgress := u.progress.start(u.ErrOut)
	defer stopProgress()
	u.waitIsSet = cmd.Flags().Changed("wait")
	u.warnAll(u.foregroundWarnings(cmd))
	given := changedFlags(u.flags.flags)
	err := u.run(cmd)
	u.progress.waitFor("")
	// These only print warnings. They also run after a failed start, which they may explain.
	u.checkJoinedRanges(ctx)
	u.warnOfIgnoredRanges()
	u.warnOfConsulFailure(ctx)
	if err != nil {
		return err
	}
	u.warnOfClusterSettings(given)
	if u.join == "" {
		return u.applyWireGuard(cmd)
	}
	u.warnOfExposure(ctx)
	return u.waitForVoter(ctx)
}

// run applies the flags to a running agent, or starts one: as the systemd service, detached, or in the
// foreground. In the foreground, trouped replaces this process.
func (u *upCommand) run(cmd *cobra.Command) (err error) {
	f := u.flags
	socket := explicitSocket(cmd, u.agent)
	given := changedFlags(f.flags)
	u.service = findService(cmd.Context())
	outsideSystemd := u.service.refusal(upRequest{
		given: given, detach: u.detach, restart: u.restart, join: u.join != "", socket: socket != "",
		otherNetwork: inOtherNetwork(), defaultInUse: holdsCluster(defaultDirs()),
	}, defaultDirs())
	if outsideSystemd == "" {
		f.file = serviceConfig
	}
	if cmd.Flags().Changed("restart") {
		given["restart"] = strconv.FormatBool(u.restart)
	}
	// Flags that are invalid alone may be valid together with those of a running agent.
	flagsErr := f.completeForStart(socket)
	if flagsErr != nil {
		updatesRunningAgent := u.detach && f.completeForRunningAgent()
		if !updatesRunningAgent {
			return flagsErr
		}
	}
	if u.join != "" {
		if err := os.Setenv(agentdirs.JoinToken, u.join); err != nil { // other users can read arguments, but not the environment
			return err
		}
	}
	u.dirs = f.config.Dirs()
	u.agent.Socket = f.config.Socket
	if u.trouped, err = findAgent(); err != nil {
		return err
	}
	if flagsErr == nil {
		u.warnOfAdvertise()
		u.progress.waitFor("the checks of this host")
		u.preflight(cmd.Context())
	}
	ctx, cancel := u.withWait(cmd.Context())
	defer cancel()
	u.progress.waitFor("the agent to restart")
	switch pid, err := runningAgent(ctx, u.dirs); {
	case err != nil:
		return err
	case pid != 0 && u.detach:
		return u.update(ctx, pid, given)
	case flagsErr != nil: // the agent has just exited
		return flagsErr
	case pid != 0:
		return fmt.Errorf("an agent with the run directory %s is already running as process %d: change its settings with \"troupe up --detach\", stop it and its pods with \"troupe down\", or choose other directories", u.dirs.Run, pid)
	}
	return u.start(ctx, given, outsideSystemd)
}

// start starts an agent while none is running. outsideSystemd is the reason why that is not the service, or "".
func (u *upCommand) start(ctx context.Context, given flagValues, outsideSystemd string) error {
	f := u.flags
	// Two agents would keep undoing each other's Service rules. If the cluster DNS responds, one is running.
	u.progress.waitFor("the check for another agent")
	services, _ := f.config.ServiceRanges()
	dnsServed := doctor.Served(ctx, doctor.Machine{}, services, f.config.ClusterDomain)
	if pid, err := runningAgent(ctx, u.dirs); err != nil {
		return err
	} else if dnsServed && pid == 0 { // otherwise the keeper was quicker, which startDetached handles
		return errors.New("another agent, with other directories, is running in this network namespace: start this agent in its own network namespace (see \"troupe up --help\"), or stop that agent and its pods with \"troupe down\"")
	}
	u.warnOfRename()
	switchesService := outsideSystemd == "" && u.dirs.Data != u.service.dirs.Data
	if err := f.pinNames(given, switchesService); err != nil {
		return err
	}
	if outsideSystemd == "" {
		return u.configureService(ctx, given)
	}
	u.warnOfNextBoot(outsideSystemd)
	args := f.args()
	switch {
	case !u.detach:
		argv := append([]string{u.trouped}, args...)
		execErr := syscall.Exec(u.trouped, argv, os.Environ()) // returns only if it fails
		return fmt.Errorf("run %s: %w", u.trouped, execErr)
	case u.restart:
		args = append(args, "--restart")
	}
	return u.startDetached(ctx, exec.Command(u.trouped, args...))
}

// agentHasStarted reports whether an agent has finished starting or only has to catch up, even if its node is not Ready.
func (u *upCommand) agentHasStarted() bool {
	pid, _ := u.dirs.PID()       // 0 with an error
	running, _ := u.dirs.Taken() // false with an error
	return pid != 0 || running && u.sawCatchUp.Load()
}

// runningAgent returns the agent's PID, or 0 if it is not running. It waits for an agent that the keeper
// is restarting.
func runningAgent(ctx context.Context, d agentdirs.Dirs) (int, error) {
	for {
		pid, err := d.PID()
		if pid != 0 || err != nil {
			return pid, err
		}
		if starting, err := isRestarting(d); err != nil || !starting {
			return 0, err
		}
		select {
		case <-ctx.Done():
			return 0, context.Cause(ctx)
		case <-time.After(pollInterval):
		}
	}
}

// isRestarting reports whether an agent holds the lock while the previous agent's PID file still exists:
// the keeper has restarted it, and it has not written its own PID yet.
func isRestarting(d agentdirs.Dirs) (bool, error) {
	if !exists(d.PIDFile()) {
		return false, nil
	}
	return d.Taken() // whether the data directory is locked
}

// findAgent looks for trouped in this executable's directory, then on the PATH.
func findAgent() (string, error) {
	self, err := os.Executable()
	if err != nil {
		return "", err
	}
	if p := filepath.Join(filepath.Dir(self), "trouped"); exists(p) {
		return p, nil
	}
	p, err := exec.LookPath("trouped")
	if err != nil {
		return "", fmt.Errorf("trouped was not found in %s or on the PATH: install it there, or build it with \"make build\"", filepath.Dir(self))
	}
	return filepath.Abs(p)
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// startDetached runs the agent in a session of its own and returns when its
// node is Ready.
func (u *upCommand) startDetached(ctx context.Context, agent *exec.Cmd) error {
	dirs, started := u.dirs, time.Now()
	if err := dirs.Own(); err != nil { // rejects unrelated files, so it must precede the creation of the log file
		return err
	}
	if err := dirs.SetRemoved(""); err != nil { // clear the record of an earlier removal
		return err
	}
	syscall.Umask(0o022) // as in the agent
	if err := os.MkdirAll(dirs.Data, 0o755); err != nil {
		return err
	}
	log, err := os.OpenFile(dirs.Log(), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	defer log.Close()
	logOffset, err := log.Seek(0, io.SeekEnd)
	if err != nil {
		return err
	}
	agent.Stdout, agent.Stderr = log, log
	agent.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	// The agent would keep the caller's pipes and locks open. Kernels before 5.11 lack this call.
	_ = unix.CloseRange(3, math.MaxUint32, unix.CLOSE_RANGE_CLOEXEC)
	if err := agent.Start(); err != nil {
		return fmt.Errorf("start %s: %w", agent.Path, err)
	}
	fmt.Fprintf(u.Out, "agent started: process %d, log %s\n", agent.Process.Pid, dirs.Log())

	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	go func() {
		if err := agent.Wait(); !anotherAgentFollows(dirs, err) {
			fail(fmt.Errorf("it exited: %v", exitStatus(err)))
		}
	}()
	written := fileLog(dirs.Log(), logOffset)
	u.progress.follow(written.describeStart)
	node, err := u.waitReady(ctx)
	if _, removed := errors.AsType[removedError](err); removed || isBlockedError(err) {
		return err
	}
	if errors.Is(err, errWaitExpired) {
		return written.explain(fmt.Errorf("the agent keeps running, but %w", err))
	}
	if err != nil {
		return written.explain(fmt.Errorf("the agent did not start: %w", err))
	}
	fmt.Fprintf(u.Out, "%s\n", node.stringWithElapsed(started))
	return nil
}

// anotherAgentFollows reports whether the keeper replaces an agent that has exited with exitErr. An agent asks for
// that, for example to apply a new Kubernetes version, by exiting cleanly without removing its PID file.
func anotherAgentFollows(dirs agentdirs.Dirs, exitErr error) bool {
	requestedRestart := exitErr == nil && exists(dirs.PIDFile())
	alreadyStarting, _ := isRestarting(dirs)
	return requestedRestart || alreadyStarting
}

func exitStatus(err error) string {
	if err == nil {
		return "exit status 0"
	}
	return err.Error()
}

// removedError is the agent's message that this node was removed from its cluster.
type removedError string

func (e removedError) Error() string { return string(e) }

// pluginWait is how long a node must report that it has no CNI configuration. Just after a start, the
// report can be that of the previous agent.
const pluginWait = 2 * time.Second

// startedNode is a node whose agent has started.
type startedNode struct {
	name       string
	missingCNI string // the message of the Ready condition if only a CNI configuration is missing
}

func (n startedNode) String() string {
	if n.missingCNI != "" {
		return fmt.Sprintf("node %s starts only pods with hostNetwork, and becomes Ready once it has a CNI configuration: %s", n.name, strings.TrimPrefix(n.missingCNI, clusternet.PluginNotReady))
	}
	return fmt.Sprintf("node %s is Ready", n.name)
}

// stringWithElapsed is String with the time that the node has taken to become Ready.
func (n startedNode) stringWithElapsed(started time.Time) string {
	if n.missingCNI != "" {
		return n.String()
	}
	return fmt.Sprintf("%s after %s", n, time.Since(started).Round(10*time.Millisecond))
}

// waitReady returns once the Node is Ready and its agent has started. The condition alone is not enough:
// it stays true for some seconds after an agent is killed. It also returns if the node lacks only a CNI
// configuration, because the user installs the network add-on next.
func (u *upCommand) waitReady(ctx context.Context) (startedNode, error) {
	defer u.progress.waitFor("")
	a, dirs := u.agent, u.dirs
	c, err := a.ToRESTConfig()
	if err != nil {
		return startedNode{}, err
	}
	kubeClient, err := kubernetes.NewForConfig(c)
	if err != nil {
		return startedNode{}, err
	}
	agentClient, err := sdk.Dial(a.Socket)
	if err != nil {
		return startedNode{}, err
	}
	defer agentClient.Close()
	var (
		name            string    // of the node; empty until the agent responds
		message         string    // the last known reason why the node is not Ready
		connected       bool      // the agent's /readyz succeeds
		missingCNISince time.Time // when the node first reported a missing CNI configuration
	)
	// Each pass learns the node's name if needed, checks the agent's /readyz, and then checks the Node.
	for {
		if reason, err := dirs.Removed(); reason != "" || err != nil {
			return startedNode{}, cmp.Or[error](err, removedError(reason))
		}
		if name == "" && a.Check() == nil {
			if v, err := agentClient.Version(ctx); err == nil {
				name = v.Node
			}
		}
		if name != "" {
			problem, ok := agentReadiness(ctx, kubeClient)
			if problem != "" {
				message = cmp.Or(certificateProblem(dirs, time.Now()), problem)
			}
			connected = ok
		}
		if connected { // otherwise the local copy of the Node may be out of date
			n, err := kubeClient.CoreV1().Nodes().Get(ctx, name, metav1.GetOptions{})
			if err == nil {
				ready, reason := nodeReadiness(n)
				pid, err := dirs.PID()
				switch {
				case err != nil || pid != 0 && ready:
					return startedNode{name: name}, err
				case pid != 0 && clusternet.AwaitsPlugin(n):
					message = reason
					if missingCNISince.IsZero() {
						missingCNISince = time.Now()
					}
					if time.Since(missingCNISince) >= pluginWait {
						return startedNode{name: name, missingCNI: reason}, nil
					}
				case pid != 0:
					message = reason
					// Waiting does not help if the host lacks a prerequisite for pods, such as the memory cgroup.
					if isBlocked(ctx, message) {
						return startedNode{}, notReadyError{node: name, message: message}
					}
				}
			}
		}
		if name != "" {
			u.progress.waitFor(describeNodeWait(name, message))
		}
		select {
		case <-ctx.Done():
			if message != "" && errors.Is(context.Cause(ctx), errWaitExpired) {
				return startedNode{}, notReadyError{node: name, message: message, cause: context.Cause(ctx)}
			}
			return startedNode{}, context.Cause(ctx)
		case <-time.After(pollInterval):
		}
	}
}
