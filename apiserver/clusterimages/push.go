package clusterimages

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"runtime"
	"slices"
	"strings"
	"time"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"
	"k8s.io/apiserver/pkg/audit"

	"github.com/troupe-sh/troupe/api/imagecatalog"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/layers"
)

const (
	maxLayers = 1000

	// A push waits for a second copy for copyTimeout, plus the image's transfer time at copyRate.
	copyTimeout = 30 * time.Second
	copyRate    = 2 << 20 // bytes per second
)

type pushStream = grpc.BidiStreamingServer[messages.PushPart, messages.PushStep]

func (s *Service) requireServer() error {
	if s.config.Server {
		return nil
	}
	return status.Errorf(codes.FailedPrecondition, "node %s is a worker node: run the command on a server, or with an administrator's kubeconfig", s.config.Node)
}

// ListClusterImages implements [messages.ImagesServer]. It lists the images that the user can push. It omits collected
// names, so that "troupe compose up" builds their images again.
func (s *Service) ListClusterImages(ctx context.Context, _ *messages.ListClusterImages) (*messages.ClusterImageList, error) {
	user := s.config.Permissions(ctx)
	if err := cmp.Or(user.RequireSomePush(ctx), s.requireServer()); err != nil {
		return nil, err
	}
	inUse, err := s.inUseFunc()
	if err != nil {
		return nil, err
	}
	catalog, _ := s.readCatalog()
	list := &messages.ClusterImageList{Architectures: s.architectures()}
	for _, e := range catalog.Images {
		if e.Collected || !user.CanPush(e.Name) {
			continue
		}
		m := toMessage(e)
		m.InUse = inUse(e)
		list.Images = append(list.Images, m)
	}
	return list, nil
}

func toMessage(e imagecatalog.Entry) *messages.ClusterImage {
	return &messages.ClusterImage{
		Name: e.Name, Architecture: e.Arch, Id: e.ID.String(), Digest: e.Manifest.String(), Size: e.Size, Loaded: timestamppb.New(time.Unix(e.Loaded, 0)),
	}
}

// PushImage implements [messages.ImagesServer]. The client sends a header with the image's names and configuration,
// is told which layers this server lacks, and uploads those. The server then adds the image to the catalog.
func (s *Service) PushImage(stream pushStream) error {
	ctx := stream.Context()
	user := s.config.Permissions(ctx)
	if err := cmp.Or(user.RequireSomePush(ctx), s.requireServer()); err != nil {
		return err
	}
	end, err := s.beginPush(ctx, user)
	if err != nil {
		return err
	}
	defer end()
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	entries, config, err := parseHeader(first.GetHeader())
	if err != nil {
		return status.Error(codes.InvalidArgument, err.Error())
	}
	audit.AddAuditAnnotation(ctx, "troupe.sh/image", strings.Join(first.GetHeader().Names, " "))
	if err := requirePush(user, entries); err != nil {
		return err
	}
	// A push reuses stored layers, and removes unused images if the catalog is full. canPush limits both to the
	// repositories that the user can push to.
	canPush := func(e imagecatalog.Entry) bool { return user.CanPush(e.Name) }
	by := publisher{owns: canPush, restricted: !user.Unrestricted()}
	_, catalog, _ := s.readForUpdate() // the write below reports an invalid catalog
	setLoadTime(entries)
	if _, err := s.withEntries(catalog, entries, by); err != nil { // before the upload
		return status.Error(codes.ResourceExhausted, err.Error())
	}
	upload := layers.Upload{
		Config: first.GetHeader().Config, DiffIDs: config.RootFS.DiffIDs,
		Restricted: by.restricted, Own: idsOf(catalog, canPush),
		Request: func(missing []int) error {
			step := &messages.PushStep{}
			for _, i := range missing {
				step.MissingLayers = append(step.MissingLayers, uint32(i))
			}
			return stream.Send(step)
		},
		Next: func() io.Reader { return &layerReader{stream: stream} },
	}
	err = s.config.Store.Receive(ctx, upload, func(stored imagecatalog.Entry) error { // called once all layers are stored
		if err := requirePush(s.config.Permissions(ctx), entries); err != nil { // a role may have changed during the upload
			return err
		}
		for i, e := range entries {
			entries[i] = stored
			entries[i].Name, entries[i].Arch = e.Name, e.Arch
			// The image that loses this tag stays listed under its digest if it is still needed, as for a
			// rollback.
			s.keepReplaced(ctx, entries[i], by)
		}
		setLoadTime(entries)
		return s.publishAndName(ctx, entries, by)
	})
	switch {
	case status.Code(err) == codes.PermissionDenied:
		return err
	case errors.Is(err, container.ErrInvalid):
		return status.Error(codes.InvalidArgument, err.Error())
	case err != nil:
		return status.Error(codes.Aborted, err.Error())
	}
	s.config.Loaded()
	return stream.Send(&messages.PushStep{Pushed: s.finishPush(ctx, entries)})
}

// parseHeader returns an entry with only the name and the architecture for each name.
func parseHeader(h *messages.PushHeader) (entries []imagecatalog.Entry, config ocispec.Image, err error) {
	if len(h.GetNames()) == 0 || len(h.Names) > imagecatalog.MaxEntries {
		return nil, config, fmt.Errorf("a push must start with a header that has 1 to %d names", imagecatalog.MaxEntries)
	}
	err = json.Unmarshal(h.Config, &config)
	for _, id := range config.RootFS.DiffIDs {
		err = cmp.Or(err, id.Validate())
	}
	arch := cmp.Or(config.Architecture, runtime.GOARCH)
	switch n := len(config.RootFS.DiffIDs); {
	case err != nil:
		return nil, config, fmt.Errorf("the image's configuration is invalid: %w", err)
	case n == 0 || n > maxLayers:
		return nil, config, fmt.Errorf("the image has %d layers: it must have 1 to %d", n, maxLayers)
	case config.OS != "" && config.OS != "linux":
		return nil, config, fmt.Errorf("the image is for %.20s: only Linux images are supported", config.OS)
	case len(arch) > 20 || strings.Trim(arch, "abcdefghijklmnopqrstuvwxyz0123456789") != "":
		return nil, config, fmt.Errorf("the image's architecture %.20q is invalid", arch)
	}
	for _, name := range h.Names {
		full, err := container.ImageName(name)
		if err != nil {
			return nil, config, err
		}
		if strings.Contains(full, "@") {
			return nil, config, fmt.Errorf("the name %q contains a digest: use a tag instead", name)
		}
		entries = append(entries, imagecatalog.Entry{Name: full, Arch: arch})
	}
	return entries, config, nil
}

// publishAndName adds entries to the catalog, and then tags their images in the local store. In that order, a push
// that cannot be recorded changes no tag.
func (s *Service) publishAndName(ctx context.Context, entries []imagecatalog.Entry, by publisher) error {
	unlock, err := s.nameLocks.lock(ctx, namesOf(entries)...)
	if err != nil {
		return err
	}
	defer unlock()
	mark, err := s.publish(ctx, entries, by)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if err := s.config.Store.NameCopy(context.WithoutCancel(ctx), imagecatalog.Copy{Entry: e, Mark: mark}); err != nil {
			return err
		}
	}
	return nil
}

// finishPush waits for a second server to store the image, so that the image survives the loss of
// this server once the push has returned.
func (s *Service) finishPush(ctx context.Context, entries []imagecatalog.Entry) *messages.ImagePushed {
	pushed := &messages.ImagePushed{}
	for _, e := range entries {
		pushed.Images = append(pushed.Images, toMessage(e))
	}
	e := entries[0] // all are names of the same image
	ctx, cancel := context.WithTimeout(ctx, copyTimeout+time.Duration(e.Size/copyRate)*time.Second)
	defer cancel()
	servers := maps.Clone(s.config.Servers())
	maps.DeleteFunc(servers, func(node string, _ http.RoundTripper) bool { return s.isWitness(node) })
	pushed.Nodes = []string{s.config.Node}
	if other := awaitCopy(ctx, servers, e); other != "" {
		pushed.Nodes = append(pushed.Nodes, other)
	} else if len(servers) > 0 {
		pushed.Warnings = append(pushed.Warnings, fmt.Sprintf("only server %s has confirmed a copy: the others are unreachable or short of disk space", s.config.Node))
	}
	catalog, _ := s.readCatalog()
	lacking := slices.DeleteFunc(s.architectures(), func(arch string) bool {
		listed, ok := catalog.Get(e.Name, arch)
		return ok && !listed.Collected
	})
	for _, arch := range lacking {
		pushed.Warnings = append(pushed.Warnings, fmt.Sprintf("%s nodes cannot run %s until you also push a linux/%[1]s image under that name", arch, e.Name))
	}
	return pushed
}

// layerReader reads one layer from the messages of a push.
type layerReader struct {
	stream pushStream
	rest   []byte
	ended  bool
}

// Read implements [io.Reader].
func (l *layerReader) Read(b []byte) (int, error) {
	for len(l.rest) == 0 {
		if l.ended {
			return 0, io.EOF
		}
		m, err := l.stream.Recv()
		if errors.Is(err, io.EOF) {
			err = errors.New("the client closed the push in the middle of a layer")
		}
		if err != nil {
			return 0, err
		}
		l.rest, l.ended = m.GetData(), m.GetEndOfLayer()
	}
	n := copy(b, l.rest)
	l.rest = l.rest[n:]
	return n, nil
}
