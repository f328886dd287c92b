//go:build linux

package node

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/client-go/kubernetes"

	"github.com/troupe-sh/troupe/agent/doctor"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/messages"
)

// The checks of "troupe up" before and after it starts the agent. A member is a node of a multi-node
// cluster, ranges are the pod and Service CIDRs, and doctor.Machine probes this host.

// preflight prints what "troupe doctor" would find wrong with the host. It never stops the
// command: many hosts that fail a check can still run some pods.
func (u *upCommand) preflight(ctx context.Context) {
	if os.Geteuid() != 0 {
		return // the agent reports that, and most checks need root
	}
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	for _, f := range doctor.Preflight(ctx, doctor.Machine{}, u.doctorSubject()) {
		if f.Check != doctor.AddressesCheck || u.join == "" { // see checkJoinedRanges
			u.warn(f)
		}
	}
}

// checkJoinedRanges compares the host's networks with the cluster's ranges, which a node
// learns only when it joins.
func (u *upCommand) checkJoinedRanges(ctx context.Context) {
	if u.join == "" || u.dirs.Data == "" || !u.dirs.IsMember() {
		return
	}
	if _, hasSaved, _ := u.dirs.Read(); !hasSaved { // the agent has failed before it recorded them
		return
	}
	if f := doctor.Addresses(ctx, doctor.Machine{}, u.doctorSubject()); f.Status != doctor.OK {
		u.warn(f)
	}
}

// doctorSubject returns the agent settings that the checks examine. It treats a new node as existing,
// because the node will have started by the time the user reads the advice.
func (u *upCommand) doctorSubject() doctor.Subject {
	s := u.flags.doctorSubject()
	s.CNIChain = u.flags.config.CNI.Chain // not that of the last start
	s.ResolvConf = u.flags.config.ResolvConf
	s.CertsDir = u.flags.config.CertsDir
	s.RegistryAuth = u.flags.config.RegistryAuth
	if s.Role == doctor.NewNode {
		s.Role = doctor.SingleNode
	}
	if u.flags.config.Cluster != "" {
		s.Role = doctor.Member
	}
	if saved, hasSaved, _ := u.dirs.Read(); hasSaved && u.dirs.IsMember() { // the cluster's ranges override a member's flags
		s.SetRanges(saved.PodCIDR, saved.ServiceCIDR)
	}
	return s
}

// warnOfRename explains what a single-node cluster loses by starting under another name. In a multi-node
// cluster, the agent refuses to start under another name.
func (u *upCommand) warnOfRename() {
	saved, hasSaved, _ := u.dirs.Read()
	name := u.flags.config.Name
	renamed := hasSaved && name != saved.Node
	if renamed && u.join == "" && !u.dirs.IsMember() {
		fmt.Fprintf(u.ErrOut, "Warning: this host was node %s and becomes node %s; existing local volumes can be used only with --name %[1]s\n", saved.Node, name)
	}
}

func (u *upCommand) warn(f doctor.Finding) {
	fmt.Fprintf(u.ErrOut, "Warning: check %s: %s => %s\n", f.Check, f.Found, f.Remedy)
}

// notReadyError reports that the agent is running, but its node is not Ready.
type notReadyError struct {
	node, message string
	cause         error // why the command stopped waiting; nil if waiting cannot help
}

func (e notReadyError) Error() string {
	if e.cause != nil {
		return fmt.Sprintf("%v: %s", e.cause, e.message)
	}
	return fmt.Sprintf("the agent is running, but node %s is not Ready: %s", e.node, e.message)
}

func (e notReadyError) Unwrap() error { return e.cause }

// isBlockedError reports whether err says that the host cannot run pods.
func isBlockedError(err error) bool {
	var notReady notReadyError
	return errors.As(err, &notReady) && notReady.cause == nil
}

// agentReadiness queries the agent's /readyz. problem is empty if the agent did not respond.
func agentReadiness(ctx context.Context, c *kubernetes.Clientset) (problem string, ready bool) {
	body, err := c.CoreV1().RESTClient().Get().AbsPath("/readyz").DoRaw(ctx)
	if apierrors.IsServiceUnavailable(err) {
		problem = strings.TrimSpace(string(body))
	}
	return problem, err == nil
}

// nodeReadiness returns the status and message of the node's Ready condition.
func nodeReadiness(n *corev1.Node) (ready bool, message string) {
	if c := nodecondition.Ready(n); c.Type != "" {
		return c.Status == corev1.ConditionTrue, c.Message
	}
	return false, "the node has not reported its status yet"
}

// isBlocked reports whether the message of a Ready condition names a missing prerequisite that
// is still missing. After a repair and a reboot, the Node has the old message for a moment.
func isBlocked(ctx context.Context, message string) bool {
	if !strings.Contains(message, doctor.Blocked) {
		return false
	}
	monitor := doctor.Monitor{Probe: doctor.Machine{}, NeedsRunc: true}
	return slices.ContainsFunc(monitor.Inspect(ctx).Blockers, func(b string) bool { return strings.Contains(message, b) })
}

// voterTimeout limits the wait for a new server to become a Raft voter.
const voterTimeout = 30 * time.Second

// waitForVoter waits until a server that has joined is a Raft voter, because until then it adds no fault
// tolerance. It returns immediately on a worker. The join has succeeded, so a timeout is only a warning.
func (u *upCommand) waitForVoter(ctx context.Context) error {
	c, err := u.agent.Client()
	if err != nil {
		return err
	}
	defer c.Close()
	v, err := c.Version(ctx)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, voterTimeout)
	defer cancel()
	for {
		l, err := c.Members(ctx)
		if errors.Is(err, errors.ErrUnsupported) {
			return nil // a worker node
		}
		if err == nil && slices.ContainsFunc(l.GetMembers(), func(m *messages.Member) bool { return m.GetNode() == v.GetNode() && m.GetJournal() == "voter" }) {
			return nil
		}
		u.progress.waitFor("this server to become a voting member of the control plane")
		select {
		case <-ctx.Done():
			fmt.Fprintf(u.ErrOut, "Warning: node %s is Ready, but is not a voting member of the control plane after %s, so it adds no fault tolerance yet; \"troupe members\" shows its status and replication lag\n", v.GetNode(), voterTimeout)
			return nil
		case <-time.After(pollInterval):
		}
	}
}
