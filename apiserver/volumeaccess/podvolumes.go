package volumeaccess

import (
	"context"
	"errors"
	"fmt"
	"io"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/audit"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/apiserver/rights"
	"github.com/troupe-sh/troupe/messages/volumedata"
)

// auditedPod names the pod of a call in the audit log.
const auditedPod = "troupe.sh/pod"

// PodVolumes implements [volumedata.PodVolumesServer]. With it, "troupe compose up" moves an image's VOLUME into a PVC.
type PodVolumes struct {
	volumedata.UnimplementedPodVolumesServer
	Server *Server
}

// authorizePod requires the permission to run commands in the pod. Such a user can read its files anyway.
func (s *Server) authorizePod(ctx context.Context, c *volumedata.PodContainer) (*rights.Viewer, error) {
	audit.AddAuditAnnotation(ctx, auditedPod, c.GetNamespace()+"/"+c.GetPod())
	if s.config.Worker {
		return nil, status.Error(codes.PermissionDenied, rights.OfMachine)
	}
	viewer := s.config.Viewer(ctx)
	return viewer, viewer.RequireExec(api.Key{Resource: "pods", Namespace: c.GetNamespace(), Name: c.GetPod()})
}

// onNodeOf calls f with a client for a pod's node. The node trusts the UID, so it must be that of the authorized pod.
func (s *Server) onNodeOf(ctx context.Context, c *volumedata.PodContainer, f func(node string, client volumedata.KeptVolumesClient) error) error {
	pod, err := s.config.API.Pods(c.GetNamespace()).Get(ctx, c.GetPod(), metav1.GetOptions{})
	if err != nil {
		return err
	}
	node := pod.Spec.NodeName
	switch {
	case string(pod.UID) != c.GetUid():
		return errors.New("the pod has been replaced")
	case node == "":
		return errors.New("the pod has no node yet")
	}
	conn, err := s.config.Connect(node)
	if err != nil {
		return fmt.Errorf("node %s: %w", node, err)
	}
	defer conn.Close()
	return f(node, volumedata.NewKeptVolumesClient(conn))
}

func keptVolumesError(node string, err error) error {
	switch status.Code(err) {
	case codes.OK:
		return nil
	case codes.Unimplemented:
		return fmt.Errorf("node %s runs a version of Troupe that cannot read them: upgrade it first", node)
	}
	return nodeError(node, err)
}

// ListPodVolumes implements [volumedata.PodVolumesServer].
func (p PodVolumes) ListPodVolumes(ctx context.Context, c *volumedata.PodContainer) (*volumedata.KeptVolumeList, error) {
	viewer, err := p.Server.authorizePod(ctx, c)
	if err != nil {
		return nil, err
	}
	end, err := viewer.BeginCall()
	if err != nil {
		return nil, err
	}
	defer end()
	var list *volumedata.KeptVolumeList
	err = p.Server.onNodeOf(ctx, c, func(node string, client volumedata.KeptVolumesClient) (err error) {
		list, err = client.ListKeptVolumes(ctx, c)
		return keptVolumesError(node, err)
	})
	if err != nil {
		return nil, status.Errorf(codes.FailedPrecondition, "cannot list the VOLUMEs of pod %s/%s: %v", c.Namespace, c.Pod, err)
	}
	return list, nil
}

// CopyPodVolume implements [volumedata.PodVolumesServer]. It is an import whose archive comes from the pod's node.
func (p PodVolumes) CopyPodVolume(m *volumedata.PodVolumeCopy, stream grpc.ServerStreamingServer[volumedata.ImportStep]) error {
	ctx, cancel := context.WithCancelCause(stream.Context())
	defer cancel(nil)
	source, claim := m.GetSource().GetContainer(), m.GetTarget().GetClaim()
	if _, err := p.Server.authorizePod(ctx, source); err != nil {
		return err
	}
	viewer, end, err := p.Server.authorize(ctx, claim, "get", "update")
	if err != nil {
		return err
	}
	defer end()
	var result *volumedata.ImportResult
	err = p.Server.onNodeOf(ctx, source, func(node string, client volumedata.KeptVolumesClient) (err error) {
		parts := make(chan *volumedata.ImportPart)
		go func() {
			if err := readKeptVolume(ctx, client, m.Source, parts); err != nil {
				cancel(keptVolumesError(node, err))
			}
		}()
		result, err = p.Server.runImport(ctx, m.Target, &upload{client: stream, parts: parts, privileged: viewer.Unrestricted()})
		if err != nil && ctx.Err() != nil {
			return context.Cause(ctx)
		}
		return err
	})
	if err != nil {
		return status.Errorf(codes.FailedPrecondition, "cannot copy the VOLUME %q into PVC %s/%s: %v", m.GetSource().GetPath(), claim.Namespace, claim.Name, err)
	}
	return stream.Send(&volumedata.ImportStep{Result: result})
}

// readKeptVolume sends a VOLUME's archive to parts. Only a complete archive gets the end message.
func readKeptVolume(ctx context.Context, client volumedata.KeptVolumesClient, name *volumedata.KeptVolumeName, parts chan<- *volumedata.ImportPart) error {
	export, err := client.ExportKeptVolume(ctx, name)
	if err != nil {
		return err
	}
	for {
		part := &volumedata.ImportPart{}
		switch received, err := export.Recv(); {
		case err == io.EOF:
			part.Part = &volumedata.ImportPart_End{End: true}
		case err != nil:
			return err
		default:
			part.Part = &volumedata.ImportPart_Data{Data: received.Data}
		}
		select {
		case parts <- part:
		case <-ctx.Done():
			return ctx.Err()
		}
		if part.GetEnd() {
			return nil
		}
	}
}
