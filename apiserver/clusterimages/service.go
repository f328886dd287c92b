// Package clusterimages distributes the images that users push or load. On servers it
// writes the catalog (api/imagecatalog) and serves messages/images.proto. On every node it
// exchanges images with other nodes, for the actors node/images and node/imagecopies.
//
// The catalog lists the cluster's images. It is stored in ClusterImage objects, or in an annotation that older
// agents can read. A copy is such an image in one node's store. Its mark identifies the catalog that listed it,
// and a node deletes the copy only when that same catalog has dropped the name.
package clusterimages

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apiserver/pkg/endpoints/request"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/imagecatalog"
	"github.com/troupe-sh/troupe/api/witness"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/imageindex"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/usage"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/layers"
)

const (
	writeTimeout = 30 * time.Second // covers a leader election
	retryAfter   = 200 * time.Millisecond

	// quorumTimeout is how long an operation that has a local fallback waits for the control plane.
	quorumTimeout = 10 * time.Second
	// keptWhenFull is how long a full catalog keeps a new entry that no workload refers to.
	keptWhenFull = time.Hour
)

// Store holds the node's images. runtime/ctrd implements it and documents the methods.
type Store interface {
	Load(ctx context.Context, archive io.Reader, beforeNaming func(name string)) ([]container.Image, []imagecatalog.Entry, error)
	Receive(ctx context.Context, u layers.Upload, name func(imagecatalog.Entry) error) error
	FetchCopy(ctx context.Context, e imagecatalog.Entry, groups []layers.Nodes, p *container.Progress, name func() error) error
	ReplicateCopy(ctx context.Context, e imagecatalog.Entry, groups []layers.Nodes, name func() error) error
	ImportCopy(ctx context.Context, e imagecatalog.Entry, blobs fs.FS, name func() error) error
	NameCopy(ctx context.Context, c imagecatalog.Copy) error
	MarkCopy(ctx context.Context, c imagecatalog.Copy) error
	RemoveCopy(ctx context.Context, c imagecatalog.Copy) error
	Copies(ctx context.Context, only ...imagecatalog.Entry) ([]imagecatalog.Copy, error)
	Unpack(ctx context.Context, name string) (container.Image, error)
	ClusterBlob(ctx context.Context, manifest digest.Digest, wanted func(digest.Digest) bool) (layers.Blob, error)
}

// Config holds the dependencies of a [Service].
type Config struct {
	Node   string
	Server bool // this node has the whole cluster state and can write it
	Store  Store
	Hub    func() *journal.Hub // returns the node's local replica
	Commit func(context.Context, *command.Commit) (*command.Committed, error)
	// Verify returns once Hub shows everything that was committed before the call.
	Verify func(context.Context) error
	// Permissions returns those of the user of a gRPC call.
	Permissions func(context.Context) Permissions
	// Servers and Workers return the other nodes of that role.
	Servers, Workers func() layers.Nodes
	// Loaded reports that images have been added to Store.
	Loaded func()
	// Deleted reports that a command may have deleted or overwritten copies in Store.
	Deleted func()
	Log     *slog.Logger
}

// Service is one node's part in the distribution of cluster images.
type Service struct {
	messages.UnimplementedImagesServer
	config Config

	// A name is locked while it is changed in the store, together with the catalog lookup or
	// write that justifies the change. Otherwise a download could undo a concurrent load.
	nameLocks nameLocks

	mu    sync.Mutex
	index imageindex.Index // reads the catalog from the replica

	copiesMu sync.Mutex
	copies   []imagecatalog.Copy // as of the last inventory

	pushes  usage.Ledger[string, int] // in progress, by tenant
	shareMu sync.Mutex                // keeps concurrent pushes from each taking the same free share
}

// New returns a Service.
func New(c Config) *Service { return &Service{config: c, index: imageindex.Index{Worker: !c.Server}} }

// readCatalog returns the catalog in this node's replica, and the mark for copies of its images. An
// invalid catalog reads as empty; writes report it.
//
// The mark changes when the cluster is restored from a snapshot. Nodes then keep the images that
// the restored catalog lacks.
func (s *Service) readCatalog() (c imagecatalog.Catalog, mark string) {
	state, c, _ := s.readState()
	if c.ID != "" {
		mark = fmt.Sprintf("%s/%d", c.ID, state.Incarnation())
	}
	return c, mark
}

func (s *Service) readState() (*journal.State, imagecatalog.Catalog, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	state := s.config.Hub().Snapshot()
	c, err := s.index.Read(state)
	return state, c, err
}

// readForUpdate returns the catalog in the form in which it must be written. It goes back to the
// annotation after an older node has joined or a node was downgraded.
func (s *Service) readForUpdate() (*journal.State, imagecatalog.Catalog, error) {
	state, c, err := s.readState()
	// Enable stores nothing. Here it only checks that every node supports the feature.
	if _, unsupported := features.Enable(state, features.ClusterImageObjects); unsupported != nil {
		annotated := imagecatalog.Catalog{ID: c.ID, Images: c.Images}
		if annotated.Fits() {
			c = annotated
		}
	}
	return state, c, err
}

// Resolve looks up an image reference, as a pod has it, for this node.
func (s *Service) Resolve(name string) imagecatalog.Source {
	c, _ := s.readCatalog()
	if len(c.Images) == 0 {
		return imagecatalog.Source{}
	}
	full, _ := container.ImageName(name) // an invalid name matches nothing
	return c.Resolve(full, runtime.GOARCH)
}

// awaitCurrentReplica returns once this server's replica is current, or fails after quorumTimeout.
func (s *Service) awaitCurrentReplica(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, quorumTimeout)
	defer cancel()
	for {
		err := s.config.Verify(ctx)
		if err == nil {
			return nil
		}
		select {
		case <-ctx.Done():
			return noResponse(err)
		case <-time.After(retryAfter):
		}
	}
}

func noResponse(cause error) error {
	return fmt.Errorf(`the control plane did not respond; check it with "troupe members": %w`, cause)
}

func (s *Service) singleNode() bool {
	return s.config.Server && s.config.Hub().Snapshot().Count("nodes") == 1
}

// updateCatalog applies change to the catalog, and returns once this node's replica shows the result.
// change must be idempotent: it is applied again after a conflict or an unknown outcome.
func (s *Service) updateCatalog(ctx context.Context, change func(imagecatalog.Catalog) imagecatalog.Catalog) error {
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	for {
		err := s.config.Verify(ctx)
		if err == nil {
			var done bool
			done, err = s.tryUpdate(ctx, change)
			failedForGood := err != nil && !retriable(err)
			if done || failedForGood {
				return err
			}
		}
		select {
		case <-ctx.Done():
			return noResponse(errors.Join(err, ctx.Err()))
		case <-time.After(retryAfter):
		}
	}
}

func retriable(err error) bool {
	return apierrors.IsConflict(err) || apierrors.IsAlreadyExists(err) || apierrors.IsNotFound(err) ||
		apierrors.IsServiceUnavailable(err) || apierrors.IsTooManyRequests(err) || errors.Is(err, journal.ErrUnknownOutcome)
}

// tryUpdate is one attempt of updateCatalog. If it returns false and no error, the attempt must be repeated.
func (s *Service) tryUpdate(ctx context.Context, change func(imagecatalog.Catalog) imagecatalog.Catalog) (done bool, err error) {
	state, before, err := s.readForUpdate()
	if err != nil {
		return false, err
	}
	changes, err := changesFor(state, before, change(before))
	if err != nil {
		return false, err
	}
	for part := range slices.Chunk(changes, imageindex.MaxChanges) {
		if err := s.commit(ctx, part); err != nil {
			return false, err
		}
	}
	if s.config.Verify(ctx) != nil {
		return false, nil
	}
	state, after, _ := s.readState()
	if !before.InObjects() {
		return true, nil // the annotation itself was written
	}
	if !after.InObjects() {
		return false, nil // the catalog has moved back to the annotation meanwhile
	}
	err = s.updateAnnotation(ctx, state, after)
	return err == nil, err
}

// updateAnnotation writes the annotation before a push is acknowledged. The leader's controller does that
// too, but a downgraded leader would not, and would then delete the image everywhere.
func (s *Service) updateAnnotation(ctx context.Context, state *journal.State, c imagecatalog.Catalog) error {
	if features.IsEnabled(state, features.ClusterImageObjects) {
		return nil
	}
	holder, _, err := imageindex.Annotation(state)
	if err != nil {
		return err
	}
	changes, _ := imageindex.AnnotationChanges(holder, c) // if c is too large, the controller requires the feature
	if len(changes) == 0 {
		return nil
	}
	return s.commit(ctx, changes)
}

// changesFor returns the writes that turn the catalog before into after, in the form in which it is stored.
func changesFor(state *journal.State, before, after imagecatalog.Catalog) ([]command.Change, error) {
	switch {
	case slices.Equal(before.Images, after.Images):
		return nil, nil
	case len(after.Images) > len(before.Images) && !after.Fits(): // concurrent pushes can exceed the limit; removals must still work
		return nil, imagecatalog.ErrFull
	case after.InObjects():
		return imageindex.ObjectChanges(state, before, after)
	}
	holder, _, err := imageindex.Annotation(state)
	if err != nil {
		return nil, err
	}
	after.ID = cmp.Or(after.ID, rand.Text())
	return imageindex.AnnotationChanges(holder, after)
}

func (s *Service) commit(ctx context.Context, changes []command.Change) error {
	author := command.Author{Actor: "node/imagecopies", Node: s.config.Node}
	if user, ok := request.UserFrom(ctx); ok {
		author = command.Author{User: user.GetName(), Node: s.config.Node}
	}
	result, err := s.config.Commit(ctx, &command.Commit{ID: rand.Text(), Author: author, Changes: changes})
	if err != nil {
		return err
	}
	for _, r := range result.Results {
		if r.Err != nil {
			return r.Err
		}
	}
	return result.Err
}

// publish adds entries to the catalog, and returns the mark for their copies.
func (s *Service) publish(ctx context.Context, entries []imagecatalog.Entry, by publisher) (mark string, err error) {
	if by.restricted {
		s.shareMu.Lock()
		defer s.shareMu.Unlock()
	}
	var dropped []imagecatalog.Entry
	var refused error
	err = s.updateCatalog(ctx, func(before imagecatalog.Catalog) (after imagecatalog.Catalog) {
		after, refused = s.withEntries(before, entries, by)
		_, trimmed := before.Diff(after)
		for _, e := range trimmed {
			if !slices.Contains(dropped, e) {
				dropped = append(dropped, e)
			}
		}
		return after
	})
	if err := cmp.Or(err, refused); err != nil {
		return "", err
	}
	catalog, mark := s.readCatalog()
	for _, e := range dropped {
		if _, kept := catalog.Get(e.Name, e.Arch); !kept {
			s.config.Log.Info("removed the oldest unused cluster image to make space in the catalog", "image", e.Name, "architecture", e.Arch)
		}
	}
	return mark, nil
}

func setLoadTime(entries []imagecatalog.Entry) {
	for i := range entries {
		entries[i].Loaded = time.Now().Unix()
	}
}

// publishAndMark publishes images that are named in the store, and marks them. The caller has locked the names.
func (s *Service) publishAndMark(ctx context.Context, entries []imagecatalog.Entry) error {
	mark, err := s.publish(ctx, entries, administrator)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if err := s.config.Store.MarkCopy(ctx, imagecatalog.Copy{Entry: e, Mark: mark}); err != nil {
			return err
		}
	}
	return nil
}

// inUseFunc returns a function that reports whether a pod or a pod template refers to an image, or an
// automatic rollback would return to it.
// It reads every workload, so it is called only on request and when copies are missing or about to
// be deleted.
func (s *Service) inUseFunc() (func(imagecatalog.Entry) bool, error) {
	state := s.config.Hub().Snapshot()
	references, normalized := map[string]bool{}, map[string]bool{}
	for _, resource := range imagecatalog.Workloads {
		for _, r := range state.List(resource, "") {
			o, err := journal.Decode[api.Object](r)
			if err != nil {
				return nil, err
			}
			for _, image := range imagecatalog.ImagesOf(o) {
				references[image] = true
				// A pinned workload's tag also stays, or its next update could pull a third party's image of that name.
				tag, _, _ := strings.Cut(image, "@")
				references[tag] = true
			}
		}
	}
	for image := range references {
		if full, err := container.ImageName(image); err == nil {
			normalized[full] = true
		}
	}
	rollbackIDs, err := rollbackImages(state)
	if err != nil {
		return nil, err
	}
	return func(e imagecatalog.Entry) bool {
		return rollbackIDs[e.ID.String()] || slices.ContainsFunc(e.References(), func(r string) bool { return normalized[r] })
	}, nil
}

// isWitness reports whether a node is a witness, which downloads no copies.
func (s *Service) isWitness(node string) bool {
	return witness.Is(journal.GetOrSkip[*corev1.Node](s.config.Hub(), "", node))
}

// architectures returns those of the nodes that run pods, sorted.
func (s *Service) architectures() []string {
	var all []string
	if !s.isWitness(s.config.Node) {
		all = append(all, runtime.GOARCH)
	}
	for _, node := range journal.ListOrSkip[*corev1.Node](s.config.Hub(), "") {
		if arch := node.Labels[corev1.LabelArchStable]; arch != "" && !witness.Is(node) {
			all = append(all, arch)
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}
