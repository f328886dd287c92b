package join

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/podrefs"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/cluster/rights"
	"github.com/troupe-sh/troupe/messages"
)

// This file has the RPCs that rotate the cluster's CA in three steps. Start adds a new CA that is trusted
// but does not sign (CAState.Next). Switch makes it the signer, while the old CA stays trusted (Previous)
// and still signs the API server's certificate for pods (ForPods). Finish retires the old CA. Each step is
// published in an annotation, and the next waits until the nodes have applied it (follower.go).

// GetCAStatus implements [messages.ClusterServer].
func (s *Server) GetCAStatus(ctx context.Context, _ *messages.GetCAStatus) (*messages.CAStatus, error) {
	return s.stepCA(ctx, "get the CA status", func(*pki.CAState, *messages.CAStatus) (*pki.CAState, error) { return nil, nil })
}

// RotateCA implements [messages.ClusterServer].
// Each call takes at most one step, so the client repeats it.
func (s *Server) RotateCA(ctx context.Context, m *messages.RotateCA) (*messages.CAStatus, error) {
	caller, err := s.requireAdmin(ctx)
	if err == nil && (m.Start || m.Restart) {
		err = s.enableFeature(ctx, features.CARotation, command.Author{User: caller.User})
	}
	if err != nil {
		return nil, s.toStatus("rotate the CA", "", err)
	}
	return s.stepCA(ctx, "rotate the CA", func(state *pki.CAState, progress *messages.CAStatus) (*pki.CAState, error) {
		switch {
		case state.Previous != nil && m.Restart:
			return nil, status.Error(codes.FailedPrecondition, `the new CA already signs: run "troupe ca finish", then start another rotation`)
		case state.Previous != nil: // already switched
			return nil, nil
		case m.Restart, m.Start && state.Next == nil:
			return s.config.Store.Start(state)
		case state.Next != nil && len(progress.PendingNodes) == 0:
			return s.config.Store.Switch(state)
		}
		return nil, nil
	})
}

// FinishCARotation implements [messages.ClusterServer].
func (s *Server) FinishCARotation(ctx context.Context, m *messages.FinishCARotation) (*messages.CAStatus, error) {
	return s.stepCA(ctx, "finish the CA rotation", func(state *pki.CAState, progress *messages.CAStatus) (*pki.CAState, error) {
		retireForPods := m.WithdrawFromPods || progress.OldPods == 0
		nothingToRetire := state.Previous == nil && (state.ForPods == nil || !retireForPods)
		blocksFinish := func(n *messages.PendingNode) bool { return n.OldTokens == 0 || !m.Force }
		client, err := tlsState(ctx)
		overTLS := err == nil // otherwise over the unix socket
		switch {
		case state.Next != nil:
			return nil, status.Error(codes.FailedPrecondition, `the new CA does not sign yet: run "troupe ca rotate" first`)
		case state.Generation == 0:
			return nil, status.Error(codes.FailedPrecondition, `no CA rotation is in progress: "troupe ca rotate" starts one`)
		case overTLS && state.Previous.Issued(client.PeerCertificates[0]):
			return nil, status.Error(codes.FailedPrecondition, `your own certificate is from the old CA, so this would lock you out: create a new kubeconfig with "troupe kubeconfig" and use it for this command`)
		// Only report the status if nothing can be retired now, or if a node is pending. Force overrides only the
		// nodes that are pending because their pods still have old service account tokens.
		case nothingToRetire,
			slices.ContainsFunc(progress.PendingNodes, blocksFinish):
			return nil, nil
		}
		// The tokens go first: if they outlived the old CA, its holder could join again.
		if state.Previous != nil {
			if err := s.removeAllTokens(ctx); err != nil {
				return nil, err
			}
		}
		return s.config.Store.Finish(state, retireForPods)
	})
}

// stepCA publishes the state that decide returns, unless that is nil, and returns the status.
func (s *Server) stepCA(ctx context.Context, what string, decide func(*pki.CAState, *messages.CAStatus) (*pki.CAState, error)) (*messages.CAStatus, error) {
	caller, err := s.requireAdmin(ctx)
	if err != nil {
		return nil, err
	}
	var progress *messages.CAStatus
	err = s.retryOnConflict(ctx, func(replica *journal.State) (err error) {
		state := s.config.Store.Latest(replica)
		if progress, err = s.caStatus(replica, state); err != nil {
			return err
		}
		next, err := decide(state, progress)
		if next == nil || err != nil {
			return err
		}
		if err := s.publishCAState(ctx, replica, next, command.Author{User: caller.User}); err != nil {
			return err
		}
		s.config.Log.Info("advanced the CA rotation", slog.Uint64("generation", next.Generation), slog.String("signer", next.Signer.ID()), slog.String("user", caller.User))
		progress, err = s.caStatus(replica, next)
		return err
	})
	return progress, s.toStatus(what, "", err)
}

// publishCAState writes state, unless the published one has changed since replica.
func (s *Server) publishCAState(ctx context.Context, replica *journal.State, state *pki.CAState, author command.Author) error {
	return s.setAnnotation(ctx, replica, pki.StateHolder, pki.StateAnnotation, state.Signed(), author)
}

func (s *Server) setAnnotation(ctx context.Context, replica *journal.State, key api.Key, name, value string, author command.Author) error {
	current, err := journal.Lookup[api.Object](replica, key)
	if err != nil {
		return err
	}
	if current == nil {
		return unavailable(fmt.Errorf("%s does not exist yet", key))
	}
	next := current.DeepCopyObject().(api.Object)
	annotations := next.GetAnnotations()
	if annotations == nil {
		annotations = map[string]string{}
	}
	annotations[name] = value
	next.SetAnnotations(annotations)
	_, err = s.commitChange(ctx, author, command.Replace(current, next))
	return err
}

// caStatus describes a rotation: its CAs, and the nodes, credentials and pods that have yet to follow it.
func (s *Server) caStatus(replica *journal.State, state *pki.CAState) (*messages.CAStatus, error) {
	result := &messages.CAStatus{
		Signer: state.Signer.ID(), Expires: timestamppb.New(state.Signer.Certificate.NotAfter),
		Next: state.Next.ID(), Previous: state.Previous.ID(), ForPods: state.ForPods.ID(),
	}
	nodes, err := journal.List[*corev1.Node](replica, "")
	if err != nil {
		return nil, err
	}
	for _, node := range nodes {
		if node.GetAnnotations()[pki.MachineAnnotation] == "" && node.GetName() != s.config.Store.Identity().Node {
			continue // a Node object without an agent
		}
		switch p := progressOf(node); {
		case p.generation != state.Generation && state.Generation > 0:
			result.PendingNodes = append(result.PendingNodes, &messages.PendingNode{Name: node.GetName()})
		case p.oldTokens > 0 && state.Previous != nil:
			result.PendingNodes = append(result.PendingNodes, &messages.PendingNode{Name: node.GetName(), OldTokens: p.oldTokens})
		}
	}
	old, err := s.describeCredentials(replica, func(r credentialRecord) bool { return r.CA == result.Previous })
	if err != nil {
		return nil, err
	}
	for _, c := range old.Credentials {
		if c.Revoked == nil {
			result.OldCredentials++
		}
	}
	if state.ForPods == nil {
		return result, nil
	}
	err = countOldPods(result, replica, state)
	return result, err
}

// countOldPods counts the pods that mount the CA bundle and have a container that started before
// the signer changed. Such a container may trust only the old CA.
func countOldPods(result *messages.CAStatus, replica *journal.State, state *pki.CAState) error {
	const examples = 5
	isOld := func(c corev1.ContainerStatus) bool {
		return c.State.Running != nil && !c.State.Running.StartedAt.After(state.Switched)
	}
	for _, r := range replica.List("pods", "") {
		o, err := r.Peek()
		if err != nil {
			return err
		}
		p := o.(*corev1.Pod)
		hasOldContainer := slices.ContainsFunc(p.Status.ContainerStatuses, isOld) || slices.ContainsFunc(p.Status.InitContainerStatuses, isOld)
		if !hasOldContainer || !mountsCABundle(p) {
			continue
		}
		result.OldPods++
		if len(result.Examples) < examples {
			result.Examples = append(result.Examples, p.Namespace+"/"+p.Name)
		}
	}
	return nil
}

// mountsCABundle reports whether p gets the API server's CA from its ConfigMap or its ClusterTrustBundle.
func mountsCABundle(p *corev1.Pod) bool {
	configMap := api.Key{Resource: api.ConfigMaps, Namespace: p.Namespace, Name: "kube-root-ca.crt"}
	selectsServingBundle := func(s corev1.VolumeProjection) bool {
		bundle := s.ClusterTrustBundle
		if bundle == nil {
			return false
		}
		namePrefix := strings.ReplaceAll(api.ServingSigner, "/", ":") + ":" // the API requires it of a signer's bundles
		return ptr.Deref(bundle.SignerName, "") == api.ServingSigner || strings.HasPrefix(ptr.Deref(bundle.Name, ""), namePrefix)
	}
	return slices.Contains(podrefs.SourcesOf(p), configMap) || podrefs.Projects(p, selectsServingBundle)
}

// removeAllTokens deletes the join tokens, which an administrator of the old CA may have created.
func (s *Server) removeAllTokens(ctx context.Context) error {
	all, err := s.pruneAndListTokens(ctx, rotationAuthor)
	for _, t := range all {
		if err := s.removeToken(ctx, t, rotationAuthor); err != nil {
			return err
		}
	}
	return err
}

// ReportCA implements [messages.ClusterServer].
func (s *Server) ReportCA(ctx context.Context, m *messages.ReportCA) (*messages.CAReported, error) {
	caller, err := s.authenticateNode(ctx)
	if err != nil {
		return nil, err
	}
	err = s.reportProgress(ctx, caller.Node, rotationProgress{m.Generation, m.OldTokens})
	return &messages.CAReported{}, s.toStatus("report the CA rotation", caller.Node, err)
}

func (s *Server) reportProgress(ctx context.Context, node string, p rotationProgress) error {
	return s.retryOnConflict(ctx, func(replica *journal.State) error {
		return s.setAnnotation(ctx, replica, api.Key{Resource: "nodes", Name: node}, ProgressAnnotation, p.String(), rotationAuthor)
	})
}

// GetCAKeys implements [messages.ClusterServer].
func (s *Server) GetCAKeys(ctx context.Context, _ *messages.GetCAKeys) (*messages.CAKeys, error) {
	caller, err := s.authenticateNode(ctx)
	if err != nil {
		return nil, err
	}
	replica := s.config.Hub.Snapshot()
	node := journal.GetOrSkip[*corev1.Node](replica, "", caller.Node)
	hasRaftID := node != nil && node.GetAnnotations()[api.JournalAnnotation] != ""
	if !caller.Server || !hasRaftID {
		return nil, status.Errorf(codes.PermissionDenied, "%s is not a server of this cluster", caller)
	}
	keys, err := s.config.Store.ExportKeys(s.config.Store.Latest(replica))
	return &messages.CAKeys{Pem: keys}, s.toStatus("export the CA keys", caller.Node, err)
}

// authenticateNode returns the caller if it has the private key of a present node. A certificate alone
// does not show that, because the holder of the old CA's key can issue one with any content.
func (s *Server) authenticateNode(ctx context.Context) (pki.Identity, error) {
	state, err := tlsState(ctx)
	if err != nil {
		return pki.Identity{}, err
	}
	caller, err := s.config.Store.Who(state)
	switch {
	case err != nil:
		return caller, status.Error(codes.Unauthenticated, err.Error())
	case caller.Machine != pki.MachineID(state.PeerCertificates[0].RawSubjectPublicKeyInfo):
		return caller, status.Errorf(codes.PermissionDenied, "%s does not have the key of a node", caller)
	}
	if err := rights.Known(s.config.Hub, caller); err != nil {
		return caller, status.Error(codes.PermissionDenied, err.Error())
	}
	return caller, nil
}
