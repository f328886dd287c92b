//go:build integration

package security_test

import (
	"context"
	"crypto/tls"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/messages/volumedata"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

const (
	everyone = "anonymous pod view edit node admin"
	readers  = "view edit admin"
	writers  = "edit admin"
)

// grpcCallers lists, for every gRPC method, who is authorized to call it on a server's TLS port.
// view and edit are bound in the namespace that the calls name, and node is a worker.
// apiserver/testdata/authorization.txt is the same table for REST.
var grpcCallers = map[string]string{
	"Agent/GetUsage":     "admin",
	"Agent/GetVersion":   "pod view edit admin",
	"Agent/ListActors":   "admin",
	"Agent/ListImages":   "admin",
	"Agent/ListSpans":    "admin",
	"Agent/LoadImage":    "admin",
	"Agent/PullImage":    "admin",
	"Agent/RemoveImage":  "admin",
	"Agent/RestartActor": "admin",
	"Agent/SetLogLevel":  "admin",

	"Cluster/CreateCredential":  "admin",
	"Cluster/CreateToken":       "admin",
	"Cluster/FinishCARotation":  "admin",
	"Cluster/GetCAKeys":         "", // servers only
	"Cluster/GetCAStatus":       "admin",
	"Cluster/Join":              "",      // only the join token in the message authenticates
	"Cluster/Leave":             "admin", // and a node for itself
	"Cluster/ListCredentials":   "admin",
	"Cluster/ListTokens":        "admin",
	"Cluster/PrepareJoin":       "", // as Join
	"Cluster/Renew":             "node",
	"Cluster/ReportCA":          "node",
	"Cluster/RevokeCredentials": "admin",
	"Cluster/RotateCA":          "admin",

	"DiskData/ExportDisk":  "admin",
	"DiskData/ImportDisk":  "admin",
	"DiskData/InspectDisk": "admin",

	"DiskFiles/MeasureDiskFiles": "admin",
	"DiskFiles/RemoveDiskFiles":  "admin",

	"Disks/BackUpDisk":        "admin",
	"Disks/BackUpState":       "admin",
	"Disks/ConvertRepository": "admin",
	"Disks/CopyDisk":          "admin",
	"Disks/CreateTicket":      "admin",
	"Disks/RestoreImages":     "admin",
	"Disks/FetchState":        "admin",
	"Disks/GrowDisk":          "admin",
	"Disks/InspectHostPath":   "admin",
	"Disks/ListBackups":       "admin",
	"Disks/ListDisks":         "admin",
	"Disks/MakeDisk":          "admin",
	"Disks/RemoveDisk":        "admin",
	"Disks/RestoreDisk":       "admin",
	"Disks/ReserveDisk":       "admin",
	"Disks/TrimDisk":          "admin",
	"Disks/VerifyRepository":  "admin",

	"Feeds/FollowFeed": "node",

	"History/ListChanges": readers,
	"History/ReadPast":    "admin",

	"Images/ListClusterImages": "admin",
	"Images/PushImage":         "admin",

	"Inspection/FindSpans":   readers,
	"Inspection/ListVolumes": readers,

	"Members/ListMembers":     "admin",
	"Members/RestoreSnapshot": "admin",
	"Members/SaveSnapshot":    "admin",

	"Mesh/GetMesh": "admin",
	"Mesh/SetMesh": "admin",

	"Objects/CreateObject":  writers,
	"Objects/DeleteObject":  writers,
	"Objects/DeleteObjects": writers,
	"Objects/GetObject":     readers,
	"Objects/ListObjects":   readers,
	"Objects/PatchObject":   writers,
	"Objects/UpdateObject":  writers,
	"Objects/WatchObjects":  readers,

	"Upgrades/GetInstallation": "admin",
	"Upgrades/StageRelease":    "admin",
	"Upgrades/StartTrial":      "admin",

	"Usages/GetUsagePast":    "admin",
	"Usages/ListConnections": "admin",

	"StateBackups/TakeStateBackup": "admin",

	"RepositoryMaintenance/MaintainRepository": "admin",

	"DeletedVolumes/ListKeptData":  readers,
	"DeletedVolumes/UndeleteClaim": writers,

	"KeptVolumes/ExportKeptVolume": "admin",
	"KeptVolumes/ListKeptVolumes":  "admin",

	"PodVolumes/CopyPodVolume":  writers,
	"PodVolumes/ListPodVolumes": writers,

	"VolumeData/ExportVolume": writers,
	"VolumeData/ImportVolume": writers,

	"VolumeFiles/MeasureVolumeFiles": writers,
	"VolumeFiles/RemoveVolumeFiles":  writers,

	"Why/AskActor":         "admin",
	"Why/CheckConnection":  readers,
	"Why/GetReason":        readers,
	"Why/ListReasons":      readers,
	"Why/ListSockets":      "admin",
	"Why/ListObservations": "admin",
	"Why/GetPodActivity":   "admin",
	"Why/GetEvidence":      readers,
}

const tenantNamespace = "tenant"

// grpcMethods returns every method that Troupe's protobuf files declare, by SERVICE/METHOD.
func grpcMethods() map[string]protoreflect.MethodDescriptor {
	all := map[string]protoreflect.MethodDescriptor{}
	protoregistry.GlobalFiles.RangeFilesByPackage("troupe.v1", func(f protoreflect.FileDescriptor) bool {
		for i := range f.Services().Len() {
			service := f.Services().Get(i)
			for j := range service.Methods().Len() {
				method := service.Methods().Get(j)
				all[fmt.Sprintf("%s/%s", service.Name(), method.Name())] = method
			}
		}
		return true
	})
	return all
}

// harmlessRequest returns a message that reaches the method's authorization and changes nothing.
func harmlessRequest(name string, method protoreflect.MethodDescriptor, node string) proto.Message {
	m := dynamicpb.NewMessage(method.Input())
	switch {
	case name == "DeletedVolumes/ListKeptData":
		return &volumedata.KeptDataQuery{Namespace: tenantNamespace}
	case name == "DeletedVolumes/UndeleteClaim":
		return &volumedata.Undeletion{Claim: &volumedata.ClaimName{Namespace: tenantNamespace, Name: "none"}}
	case name == "Feeds/FollowFeed":
		return &messages.FollowFeed{Node: node}
	case name == "Inspection/FindSpans":
		return &messages.ListSpans{Object: "pods/" + tenantNamespace + "/none"}
	case name == "Inspection/ListVolumes":
		return &messages.ListVolumes{Namespace: tenantNamespace}
	case name == "PodVolumes/ListPodVolumes":
		return &volumedata.PodContainer{Namespace: tenantNamespace, Pod: "none"}
	case name == "PodVolumes/CopyPodVolume":
		return &volumedata.PodVolumeCopy{
			Source: &volumedata.KeptVolumeName{Container: &volumedata.PodContainer{Namespace: tenantNamespace, Pod: "none"}},
			Target: &volumedata.VolumeTarget{Claim: &volumedata.ClaimName{Namespace: tenantNamespace, Name: "none"}},
		}
	case name == "VolumeData/ExportVolume":
		return &volumedata.ClaimName{Namespace: tenantNamespace, Name: "none"}
	case name == "VolumeData/ImportVolume":
		return &volumedata.ImportPart{Part: &volumedata.ImportPart_Volume{Volume: &volumedata.VolumeTarget{Claim: &volumedata.ClaimName{Namespace: tenantNamespace, Name: "none"}}}}
	case strings.HasPrefix(name, "VolumeFiles/"):
		return &volumedata.VolumePath{Claim: &volumedata.ClaimName{Namespace: tenantNamespace, Name: "none"}}
	case name == "Why/CheckConnection":
		return &messages.CheckConnection{Namespace: tenantNamespace, Pod: "none", Host: "none"}
	case name == "Why/GetEvidence":
		return &messages.GetEvidence{Resource: "pods", Namespace: tenantNamespace, Name: "none"}
	case name == "Why/GetReason":
		return &messages.GetReason{Resource: "pods", Namespace: tenantNamespace, Name: "none"}
	case name == "Disks/ListBackups":
		return &messages.Repository{Place: &messages.Repository_Folder{Folder: "/nonexistent"}}
	case name == "Objects/WatchObjects": // of a kind with objects, so that the watch sends an event
		return &messages.WatchObjects{Place: &messages.ObjectPlace{Version: "v1", Kind: "ServiceAccount", Namespace: tenantNamespace}, More: 1}
	case strings.HasPrefix(name, "Objects/"):
		place := &messages.ObjectPlace{Version: "v1", Kind: "ReplicationController", Namespace: tenantNamespace}
		if strings.HasSuffix(name, "Object") && name != "Objects/CreateObject" {
			place.Name = "none"
		}
		m.Set(method.Input().Fields().ByName("place"), protoreflect.ValueOfMessage(place.ProtoReflect()))
	}
	return m
}

// caller is a connection with one identity.
type caller struct {
	conn  *grpc.ClientConn
	token string
}

// call sends request and returns the status of the first response.
func (c caller) call(t *testing.T, name string, method protoreflect.MethodDescriptor, request proto.Message) error {
	ctx, cancel := context.WithTimeout(t.Context(), e2e.Timeout)
	defer cancel()
	if c.token != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+c.token)
	}
	stream, err := c.conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true, ClientStreams: true}, "/troupe.v1."+name)
	if err != nil {
		return err
	}
	_ = stream.SendMsg(request) // RecvMsg returns the status
	_ = stream.CloseSend()
	return stream.RecvMsg(dynamicpb.NewMessage(method.Output()))
}

// callers connects to server as each identity in everyone.
func callers(t *testing.T, c *trustFixture, server *lab.Host) map[string]caller {
	dial := func(config *tls.Config) *grpc.ClientConn {
		return connect(t, c.outsider, hostPort(server, agentPort), config)
	}
	withCertificate := func(user string, flags ...string) caller {
		file := filepath.Join(t.TempDir(), user)
		server.Troupe(append([]string{"credential", "create", "--user", user, file}, flags...)...)
		kubeconfig, err := clientcmd.BuildConfigFromFlags("", file)
		if err != nil {
			t.Fatal(err)
		}
		certificate, err := tls.X509KeyPair(kubeconfig.CertData, kubeconfig.KeyData)
		if err != nil {
			t.Fatal(err)
		}
		config := clientTLS(nil, "h2")
		config.Certificates = []tls.Certificate{certificate}
		return caller{conn: dial(config)}
	}
	server.Troupe("create", "namespace", tenantNamespace)
	server.Troupe("-n", tenantNamespace, "create", "serviceaccount", "pod")
	for _, role := range []string{"view", "edit"} {
		server.Troupe("-n", tenantNamespace, "create", "rolebinding", role, "--clusterrole", role, "--user", role)
	}
	return map[string]caller{
		"anonymous": {conn: dial(clientTLS(nil, "h2"))},
		"pod":       {dial(clientTLS(nil, "h2")), strings.TrimSpace(server.Troupe("-n", tenantNamespace, "create", "token", "pod"))},
		"view":      withCertificate("view"),
		"edit":      withCertificate("edit"),
		"node":      {conn: dial(clientTLS(copyCredentials(t, c.node), "h2"))},
		"admin":     withCertificate("admin", "--group", "system:masters"),
	}
}

// grpcAuthorization calls every gRPC method as every identity. It is a step of TestTrust (trust_test.go), where
// Hosts[0] is a server, node is a worker, and outsider is a host outside the cluster. "pod" is a ServiceAccount without
// a role. An authorized call may still fail, for example with NotFound.
func grpcAuthorization(t *testing.T, c *trustFixture) {
	methods, identities := grpcMethods(), callers(t, c, c.Hosts[0])
	for name := range grpcCallers {
		if methods[name] == nil {
			t.Errorf("grpcCallers has a row for %s, which does not exist", name)
		}
	}
	for name, method := range methods {
		allowed, ok := grpcCallers[name]
		if !ok {
			t.Errorf("%s has no row in grpcCallers", name)
			continue
		}
		for who := range strings.FieldsSeq(everyone) {
			err := identities[who].call(t, name, method, harmlessRequest(name, method, c.node.Name))
			code := status.Code(err)
			denied := code == codes.PermissionDenied || code == codes.Unauthenticated || status.Convert(err).Message() == pki.ErrNoCertificate.Error()
			if want := slices.Contains(strings.Fields(allowed), who); denied == want || code == codes.Unimplemented || code == codes.DeadlineExceeded {
				t.Errorf("%s calls %s: %v; want authorized: %t", who, name, err, want)
			}
		}
	}
}
