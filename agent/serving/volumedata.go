package serving

import (
	"net/http"

	"google.golang.org/grpc"
	"k8s.io/apiserver/pkg/authentication/user"
	clientcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/troupe-sh/troupe/apiserver/volumeaccess"
	"github.com/troupe-sh/troupe/internal/loopback"
	"github.com/troupe-sh/troupe/messages/volumedata"
	"github.com/troupe-sh/troupe/runtime/disk/service"
)

// registerVolumeData adds the two gRPC services behind "troupe volume import" and "export". The CLI calls VolumeData
// on a server node. That authorizes the user in the PVC's namespace, with the permissions that Viewer returns, and
// calls DiskData on the node that has the volume. DiskData transfers the files as a tar stream, and accepts only
// administrators. VolumeFiles and DiskFiles serve "troupe volume du" and "rm-files" in the same way, and
// PodVolumes and KeptVolumes serve "troupe compose up". DeletedVolumes serves "troupe volume undelete".
func (s *Server) registerVolumeData() error {
	// An import writes the PersistentVolume, which a namespace's user is not allowed to do. VolumeData therefore
	// gets a privileged client, which calls this agent's API handler within the process.
	importer := &user.DefaultInfo{Name: "system:troupe:volume-import", Groups: []string{user.SystemPrivilegedGroup, user.AllAuthenticated}}
	client, err := clientcorev1.NewForConfig(loopback.Config(func() http.Handler { return s.API.REST.Handles() }, importer, "trouped"))
	if err != nil {
		return err
	}
	volumedata.RegisterDiskDataServer(s.API.GRPC, service.Archives{Store: s.Disks})
	volumedata.RegisterDiskFilesServer(s.API.GRPC, service.Files{Store: s.Disks})
	volumedata.RegisterKeptVolumesServer(s.API.GRPC, service.KeptVolumes{Find: s.Runtime.Containers.KeptVolumes})
	access := volumeaccess.New(volumeaccess.Config{
		Worker: s.Cluster.IsWorker(), Hub: s.Agent.Replica(), API: client, Viewer: s.API.REST.Viewer, Log: s.Agent.Log,
		Connect: func(node string) (*grpc.ClientConn, error) { return connectNode(s.Settings, s.Cluster, node) },
	})
	volumedata.RegisterVolumeDataServer(s.API.GRPC, access)
	volumedata.RegisterVolumeFilesServer(s.API.GRPC, volumeaccess.Files{Server: access})
	volumedata.RegisterDeletedVolumesServer(s.API.GRPC, volumeaccess.DeletedVolumes{Server: access})
	volumedata.RegisterPodVolumesServer(s.API.GRPC, volumeaccess.PodVolumes{Server: access})
	return nil
}
