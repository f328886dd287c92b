package join

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/nodecondition"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/api/witness"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/liveness"
	"github.com/troupe-sh/troupe/cluster/rights"
	"github.com/troupe-sh/troupe/messages"
)

// leavePollInterval is how often the progress of a leaving node is checked.
const leavePollInterval = 200 * time.Millisecond

// nodeRemoval is one call of Leave.
type nodeRemoval struct {
	server      *Server
	author      command.Author
	node        api.Key
	raftID      string // the node's Raft server ID; "" for a worker node
	nodeDeleted bool   // the caller is a server whose Node is deleted, and only awaits its removal from Raft
	send        func(*messages.Leaving) error
}

// Leave implements [messages.ClusterServer].
// It removes a node gracefully and streams the progress: it cordons and drains the node, deletes the Node,
// and waits until a server is out of the Raft configuration.
func (s *Server) Leave(m *messages.Leave, to grpc.ServerStreamingServer[messages.Leaving]) error {
	ctx := to.Context()
	l := &nodeRemoval{server: s, node: api.Key{Resource: "nodes", Name: m.GetNode()}, send: to.Send}
	if err := l.authorize(ctx); err != nil {
		return err
	}
	if l.nodeDeleted {
		if err := l.awaitRaftRemoval(ctx); err != nil {
			return status.FromContextError(err).Err()
		}
		return l.send(&messages.Leaving{Stage: messages.Leaving_STAGE_LEFT})
	}
	// The checks below read the local replica, so wait until it has every committed write.
	if err := s.config.Verify(ctx); err != nil {
		return s.toStatus("leave", m.GetNode(), unavailable(err))
	}
	if err := l.checkCanLeave(m.GetForce()); err != nil {
		return s.toStatus("leave", m.GetNode(), err)
	}
	s.config.Log.Info("a node is leaving", slog.String("node", m.GetNode()), slog.String("asked", cmp.Or(l.author.User, l.author.Actor)))
	for _, step := range []func(context.Context) error{l.cordon, l.drain, l.deleteNode, l.awaitRaftRemoval} {
		if err := step(ctx); err != nil {
			return s.toStatus("leave", m.GetNode(), err)
		}
	}
	s.config.Log.Info("a node has left", slog.String("node", m.GetNode()))
	return l.send(&messages.Leaving{Stage: messages.Leaving_STAGE_LEFT})
}

// authorize admits an administrator, or a node that removes itself, and records the caller in l.
func (l *nodeRemoval) authorize(ctx context.Context) error {
	s := l.server
	state, err := tlsState(ctx)
	if err != nil { // the unix socket
		caller, err := s.requireAdmin(ctx)
		l.author = command.Author{User: caller.User}
		return err
	}
	caller, err := s.config.Store.Who(state)
	if err != nil {
		return status.Error(codes.Unauthenticated, err.Error())
	}
	if !caller.IsMachine() {
		l.author = command.Author{User: caller.User}
		_, err := s.requireAdmin(ctx)
		return err
	}
	l.author = joinAuthor(caller.Machine)
	if caller.Server && caller.Node == l.node.Name {
		l.raftID = s.config.Former(caller.Machine) // "" unless its Node is already deleted
		l.nodeDeleted = l.raftID != ""
		if l.nodeDeleted {
			return nil
		}
	}
	// A certificate outlives its node's removal, so check that the Node still exists and belongs to this host.
	if err := rights.Known(s.config.Hub, caller); err != nil {
		return status.Error(codes.PermissionDenied, err.Error())
	}
	if caller.Node != l.node.Name {
		return status.Errorf(codes.PermissionDenied, "%s cannot remove node %q: a node can remove only itself", caller, l.node.Name)
	}
	return nil
}

// checkCanLeave returns an error if the node cannot leave gracefully. For a server it sets l.raftID.
func (l *nodeRemoval) checkCanLeave(force bool) error {
	n, err := l.getNode()
	if err != nil {
		return err
	}
	if n == nil {
		return status.Errorf(codes.NotFound, "node %q not found: \"troupe members\" lists the nodes", l.node.Name)
	}
	if id := n.Annotations[api.JournalAnnotation]; slices.Contains(l.server.config.Servers(), id) {
		if err := l.checkHasSuccessor(n, id); err != nil {
			return err
		}
		l.raftID = id
	}
	if !nodecondition.IsReachable(n) {
		return status.Errorf(codes.FailedPrecondition, "node %q is unreachable, so its pods cannot terminate gracefully: start its agent or, if it is permanently off, remove it without draining with \"troupe delete node %s\"", n.Name, n.Name)
	}
	if reason := liveness.FaultOf(n).Reason; reason != "" {
		return status.Errorf(codes.FailedPrecondition, "node %q is not ready (%s), so it cannot be drained: repair it or, if you can do without its pods and volumes, remove it without draining with \"troupe delete node %s\"", n.Name, reason, n.Name)
	}
	if force {
		return nil
	}
	pods, err := journal.Index[*corev1.Pod](l.server.config.Hub, api.OnNode(n.Name))
	if err != nil {
		return err
	}
	var unmanagedPods []string
	for _, p := range pods {
		if metav1.GetControllerOf(p) == nil && !api.Ended(p.Status.Phase) {
			unmanagedPods = append(unmanagedPods, p.Namespace+"/"+p.Name)
		}
	}
	if len(unmanagedPods) > 0 {
		return status.Errorf(codes.FailedPrecondition, "node %q has pods that no controller would replace: %s; delete them, or use --force to lose them", n.Name, strings.Join(unmanagedPods, ", "))
	}
	return l.checkNoVolumes()
}

// checkHasSuccessor returns an error if no other voter could replace the server n, whose Raft ID is id.
func (l *nodeRemoval) checkHasSuccessor(n *corev1.Node, id string) error {
	const next = `add another first ("troupe token create --role server"), or delete the cluster with "troupe down --purge" on each node`
	listVoters := l.server.config.Voters
	if listVoters == nil {
		listVoters = l.server.config.Servers
	}
	switch voters := listVoters(); {
	case !slices.Contains(voters, id):
	case len(voters) == 1:
		return status.Errorf(codes.FailedPrecondition, "node %q is the only server with a vote: %s", n.Name, next)
	case !witness.Is(n) && l.onlyWitnessesRemain(voters):
		return status.Errorf(codes.FailedPrecondition, "node %q is the only server that is not a witness: %s", n.Name, next)
	}
	return nil
}

// onlyWitnessesRemain reports whether all servers but the leaving one are witnesses,
// which vote but run no workloads.
func (l *nodeRemoval) onlyWitnessesRemain(servers []string) bool {
	witnesses := 0
	for _, n := range journal.ListOrSkip[*corev1.Node](l.server.config.Hub, "") {
		if witness.Is(n) && slices.Contains(servers, n.Annotations[api.JournalAnnotation]) {
			witnesses++
		}
	}
	return witnesses == len(servers)-1
}

// checkNoVolumes returns an error that lists the PVCs whose data is on the node, if any.
func (l *nodeRemoval) checkNoVolumes() error {
	volumes, err := journal.List[*corev1.PersistentVolume](l.server.config.Hub, "")
	if err != nil {
		return err
	}
	var claims []string
	for _, v := range volumes {
		if s, err := persistent.StatusOf(v); err == nil && s.Node == l.node.Name && v.Status.Phase == corev1.VolumeBound {
			claims = append(claims, persistent.ClaimOf(v))
		}
	}
	if len(claims) > 0 {
		return status.Errorf(codes.FailedPrecondition, "node %q has the data of PVCs: %s; move them with \"troupe volume move\", or use --force to lose them", l.node.Name, strings.Join(claims, ", "))
	}
	return nil
}

// getNode returns the Node from the replica, or nil if it is gone.
func (l *nodeRemoval) getNode() (*corev1.Node, error) {
	return journal.Lookup[*corev1.Node](l.server.config.Hub, l.node)
}

// changeNode commits the change that f returns, if any, and retries on conflicts.
func (l *nodeRemoval) changeNode(ctx context.Context, f func(*corev1.Node) *command.Change) error {
	for {
		n, err := l.getNode()
		if err != nil || n == nil {
			return err
		}
		c := f(n)
		if c == nil {
			return nil
		}
		c.Key = l.node
		c.UID = n.UID
		c.Version = api.VersionOf(n)
		_, err = l.server.commitChange(ctx, l.author, *c)
		switch {
		case apierrors.IsNotFound(err):
			return nil
		case !apierrors.IsConflict(err):
			return err
		}
		if err := l.wait(ctx); err != nil {
			return err
		}
	}
}

func (l *nodeRemoval) wait(ctx context.Context) error {
	select {
	case <-time.After(leavePollInterval):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (l *nodeRemoval) cordon(ctx context.Context) error {
	return l.changeNode(ctx, func(n *corev1.Node) *command.Change {
		if n.Spec.Unschedulable {
			return nil
		}
		n = n.DeepCopy()
		n.Spec.Unschedulable = true
		return &command.Change{Op: command.Update, Object: n}
	})
}

// drain deletes the node's pods and waits until they are gone. It skips DaemonSet pods, which would be
// re-created immediately and are deleted with the Node.
func (l *nodeRemoval) drain(ctx context.Context) error {
	var reported []string
	for {
		var remaining []string
		for _, r := range l.server.config.Hub.Index(api.OnNode(l.node.Name), "pods") {
			pod, err := journal.Decode[*corev1.Pod](r)
			if err != nil {
				return err
			}
			if owner := metav1.GetControllerOfNoCopy(pod); owner != nil && owner.Kind == "DaemonSet" {
				continue
			}
			remaining = append(remaining, r.Key.Namespace+"/"+r.Key.Name)
			if err := l.deletePod(ctx, pod); err != nil {
				return err
			}
		}
		slices.Sort(remaining)
		if len(remaining) == 0 {
			return nil
		}
		if !slices.Equal(remaining, reported) {
			reported = remaining
			if err := l.send(&messages.Leaving{Stage: messages.Leaving_STAGE_PODS, Pods: remaining}); err != nil {
				return err
			}
		}
		if err := l.wait(ctx); err != nil {
			return err
		}
	}
}

// deletePod starts a pod's graceful deletion, unless it is already terminating.
func (l *nodeRemoval) deletePod(ctx context.Context, o api.Object) error {
	if o.GetDeletionTimestamp() != nil {
		return nil
	}
	_, err := l.server.commitChange(ctx, l.author, command.BeginDelete(o, l.server.config.Now()))
	if apierrors.IsConflict(err) || apierrors.IsNotFound(err) {
		return nil // drain checks the pod again
	}
	return err
}

func (l *nodeRemoval) deleteNode(ctx context.Context) error {
	return l.changeNode(ctx, func(*corev1.Node) *command.Change { return &command.Change{Op: command.Delete} })
}

// awaitRaftRemoval waits until the leader has removed the server from Raft. Raft notifies a server of
// its own removal only once, and that message can be lost, so a server that removes itself also asks the
// others, through Config.Unseated.
func (l *nodeRemoval) awaitRaftRemoval(ctx context.Context) error {
	if l.raftID == "" {
		return nil
	}
	if err := l.send(&messages.Leaving{Stage: messages.Leaving_STAGE_JOURNAL}); err != nil {
		return err
	}
	c := l.server.config
	removesSelf := l.node.Name == c.Store.Identity().Node
	for slices.Contains(c.Servers(), l.raftID) {
		if removesSelf && c.Unseated(ctx) {
			break
		}
		if err := l.wait(ctx); err != nil {
			return err
		}
	}
	return nil
}
