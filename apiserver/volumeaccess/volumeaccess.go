// Package volumeaccess serves "troupe volume import", "export", "du", "rm-files" and "undelete". It authorizes
// the client, and relays the data to or from the node that has the volume.
package volumeaccess

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/audit"
	"k8s.io/apiserver/pkg/endpoints/request"
	clientcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/persistent"
	"github.com/troupe-sh/troupe/apiserver/rights"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages/volumedata"
)

// auditedClaim names the PVC of a call in the audit log.
const auditedClaim = "troupe.sh/pvc"

// Config holds the dependencies of a Server.
type Config struct {
	Worker bool                                 // the node is a worker, which refuses all calls
	Hub    *journal.Hub                         // this node's replica of the cluster state
	API    clientcorev1.CoreV1Interface         // with administrator permissions
	Viewer func(context.Context) *rights.Viewer // returns the permissions of the request's user
	// Connect returns a connection to a node's agent, with administrator permissions.
	Connect func(node string) (*grpc.ClientConn, error)
	Log     *slog.Logger
}

// Server implements [volumedata.VolumeDataServer].
type Server struct {
	volumedata.UnimplementedVolumeDataServer
	config Config
}

// New returns a Server.
func New(c Config) *Server { return &Server{config: c} }

// authorize requires the verbs on the PVC, and the permission to create pods in its namespace.
// Such a user can mount the PVC anyway, whereas one who can only read objects cannot.
// The request counts against the user's limit of concurrent calls until the caller calls end.
func (s *Server) authorize(ctx context.Context, claim *volumedata.ClaimName, verbs ...string) (v *rights.Viewer, end func(), err error) {
	audit.AddAuditAnnotation(ctx, auditedClaim, claim.GetNamespace()+"/"+claim.GetName())
	if s.config.Worker {
		return nil, nil, status.Error(codes.PermissionDenied, rights.OfMachine)
	}
	v = s.config.Viewer(ctx)
	for _, verb := range verbs {
		if err := v.RequireVerb(verb, api.Key{Resource: api.Claims, Namespace: claim.GetNamespace(), Name: claim.GetName()}); err != nil {
			return nil, nil, err
		}
	}
	if err := v.RequireVerb("create", api.Key{Resource: "pods", Namespace: claim.GetNamespace()}); err != nil {
		return nil, nil, err
	}
	if claim.GetNamespace() == "" || claim.GetName() == "" {
		return nil, nil, status.Error(codes.InvalidArgument, "specify the PVC's namespace and name")
	}
	end, err = v.BeginCall()
	return v, end, err
}

// volume is a PVC with its PersistentVolume.
type volume struct {
	claim  *corev1.PersistentVolumeClaim
	pv     *corev1.PersistentVolume // nil until the PVC is provisioned
	status persistent.Status
}

// provisionedName is the name of the volume that is provisioned for a PVC, by the leader or by an import.
func provisionedName(claim *corev1.PersistentVolumeClaim) string { return "pvc-" + string(claim.UID) }

var errNotManaged = fmt.Errorf("it is not a volume of the provisioner %s: copy its data through a pod, for example with \"troupe cp\"", persistent.Provisioner)

func (s *Server) lookUp(ctx context.Context, name *volumedata.ClaimName) (v volume, err error) {
	v.claim, err = s.config.API.PersistentVolumeClaims(name.Namespace).Get(ctx, name.Name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return v, errors.New(`it does not exist: "troupe get pvc" lists the PVCs`)
	} else if err != nil {
		return v, err
	}
	pv, err := s.config.API.PersistentVolumes().Get(ctx, cmp.Or(v.claim.Spec.VolumeName, provisionedName(v.claim)), metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err) && v.claim.Spec.VolumeName == "":
		return v, nil
	case err != nil && !apierrors.IsNotFound(err):
		return v, err
	case err != nil, pv.Spec.ClaimRef == nil, pv.Spec.ClaimRef.UID != v.claim.UID: // a PVC can name any volume
		return v, fmt.Errorf("it is not bound to its volume: \"troupe why pvc %s\" shows the reason", name.Name)
	case !persistent.Ours(pv):
		return v, errNotManaged
	}
	v.pv = pv
	v.status, err = persistent.StatusOf(pv)
	return v, err
}

// onNode calls f with a client for a node's disks.
func (s *Server) onNode(node string, f func(volumedata.DiskDataClient) error) error {
	conn, err := s.config.Connect(node)
	if err != nil {
		return fmt.Errorf("node %s: %w", node, err)
	}
	defer conn.Close()
	return f(volumedata.NewDiskDataClient(conn))
}

// nodeError describes the error of a call to a node.
func nodeError(node string, err error) error {
	switch s := status.Convert(err); s.Code() {
	case codes.Unimplemented:
		return fmt.Errorf("node %s runs a version of Troupe without volume import and export: upgrade it first", node)
	case codes.Unavailable:
		return fmt.Errorf("node %s is not responding (%s): try again when it is back", node, s.Message())
	case codes.Aborted, codes.Internal, codes.Canceled:
		return fmt.Errorf("the transfer with node %s was interrupted: %s", node, s.Message())
	case codes.NotFound:
		return fmt.Errorf("node %s does not have the volume's data: \"troupe why pvc\" shows the next steps", node)
	default:
		return errors.New(s.Message())
	}
}

func userOf(ctx context.Context) string {
	if who, ok := request.UserFrom(ctx); ok {
		return who.GetName()
	}
	return ""
}

// ExportVolume implements [volumedata.VolumeDataServer].
func (s *Server) ExportVolume(name *volumedata.ClaimName, stream grpc.ServerStreamingServer[volumedata.ExportPart]) error {
	_, end, err := s.authorize(stream.Context(), name, "get")
	if err != nil {
		return err
	}
	defer end()
	if err := s.export(name, stream); err != nil {
		return status.Errorf(codes.FailedPrecondition, "cannot export PVC %s/%s: %v", name.Namespace, name.Name, err)
	}
	return nil
}

func (s *Server) export(name *volumedata.ClaimName, stream grpc.ServerStreamingServer[volumedata.ExportPart]) error {
	ctx := stream.Context()
	v, err := s.lookUp(ctx, name)
	if err != nil {
		return err
	}
	if v.status.Disk == "" {
		return fmt.Errorf("it has no data yet: \"troupe why pvc %s\" shows the reason", name.Name)
	}
	s.config.Log.Info("exporting a volume", "claim", persistent.ClaimOf(v.pv), "user", userOf(ctx))
	return s.onNode(v.status.Node, func(disks volumedata.DiskDataClient) error {
		parts, err := disks.ExportDisk(ctx, &volumedata.DiskName{Id: v.status.Disk})
		for err == nil {
			var part *volumedata.ExportPart
			part, err = parts.Recv()
			if err != nil {
				break
			}
			if err := stream.Send(part); err != nil {
				s.config.Log.Info("stopped an export, because its client has disconnected or reads no data", "claim", persistent.ClaimOf(v.pv))
				return err
			}
		}
		if err == io.EOF {
			return nil
		}
		return nodeError(v.status.Node, err)
	})
}
