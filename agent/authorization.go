package agent

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/grpc/peer"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/endpoints/request"

	"github.com/troupe-sh/troupe/apiserver"
	"github.com/troupe-sh/troupe/apiserver/rights"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/messages/volumedata"
)

// access is the set of clients that can call a gRPC method, besides cluster administrators.
type access uint8

const (
	// localRoot is root on the unix socket, which is no administrator on a worker node. Methods that describe
	// the whole cluster omit it, because a worker node's replica would give incomplete results.
	localRoot access = 1 << iota
	// users are the authenticated clients that are not nodes. The method authorizes each object that it reads
	// or writes, with [API.viewer].
	users
	// connections are the clients without a token or impersonation, even anonymous ones. The method authorizes
	// the connection's certificate.
	connections
	// nodes are the cluster's nodes, on a connection with their own certificate.
	nodes
	// everyone is for the methods that pass the request to the REST API, which authorizes it.
	everyone
	// mastersIfImpersonated is a restriction, even for administrators: an impersonated user must be in
	// system:masters. The method itself would check only the connection's user.
	mastersIfImpersonated

	onlyAdministrators access = 0
)

const (
	// ownMethods is the prefix of all of Troupe's methods.
	ownMethods = "/troupe.v1."
	// forwarding is the name under which package agentapi authorizes any call for another node.
	forwarding = ownMethods + "Agent/"
	// actorOutline is the name under which package agentapi authorizes a list of actors without names and failures.
	actorOutline = messages.Agent_ListActors_FullMethodName + "/outline"
)

// methodAccess has a row for each of Troupe's gRPC methods. Nobody can call one that it lacks.
var methodAccess = map[string]access{
	forwarding:   localRoot,
	actorOutline: nodes | localRoot,

	messages.Agent_GetUsage_FullMethodName:     localRoot,
	messages.Agent_GetVersion_FullMethodName:   users | localRoot,
	messages.Agent_ListActors_FullMethodName:   localRoot,
	messages.Agent_ListImages_FullMethodName:   localRoot,
	messages.Agent_ListSpans_FullMethodName:    localRoot,
	messages.Agent_LoadImage_FullMethodName:    localRoot,
	messages.Agent_PullImage_FullMethodName:    localRoot,
	messages.Agent_RemoveImage_FullMethodName:  localRoot,
	messages.Agent_RestartActor_FullMethodName: localRoot,
	messages.Agent_SetLogLevel_FullMethodName:  localRoot,

	messages.Cluster_CreateCredential_FullMethodName:  connections | mastersIfImpersonated,
	messages.Cluster_CreateToken_FullMethodName:       connections | mastersIfImpersonated,
	messages.Cluster_FinishCARotation_FullMethodName:  connections | mastersIfImpersonated,
	messages.Cluster_GetCAKeys_FullMethodName:         connections | mastersIfImpersonated,
	messages.Cluster_GetCAStatus_FullMethodName:       connections | mastersIfImpersonated,
	messages.Cluster_Join_FullMethodName:              connections | mastersIfImpersonated,
	messages.Cluster_Leave_FullMethodName:             connections | mastersIfImpersonated,
	messages.Cluster_ListCredentials_FullMethodName:   connections | mastersIfImpersonated,
	messages.Cluster_ListTokens_FullMethodName:        connections | mastersIfImpersonated,
	messages.Cluster_PrepareJoin_FullMethodName:       connections | mastersIfImpersonated,
	messages.Cluster_Renew_FullMethodName:             connections | mastersIfImpersonated,
	messages.Cluster_ReportCA_FullMethodName:          connections | mastersIfImpersonated,
	messages.Cluster_RevokeCredentials_FullMethodName: connections | mastersIfImpersonated,
	messages.Cluster_RotateCA_FullMethodName:          connections | mastersIfImpersonated,

	volumedata.DiskData_ExportDisk_FullMethodName:  localRoot,
	volumedata.DiskData_ImportDisk_FullMethodName:  localRoot,
	volumedata.DiskData_InspectDisk_FullMethodName: localRoot,

	volumedata.DiskFiles_MeasureDiskFiles_FullMethodName: localRoot,
	volumedata.DiskFiles_RemoveDiskFiles_FullMethodName:  localRoot,

	messages.Disks_BackUpDisk_FullMethodName:        localRoot,
	messages.Disks_BackUpState_FullMethodName:       localRoot,
	messages.Disks_ConvertRepository_FullMethodName: localRoot,
	messages.Disks_CopyDisk_FullMethodName:          localRoot,
	messages.Disks_CreateTicket_FullMethodName:      localRoot,
	messages.Disks_FetchState_FullMethodName:        localRoot,
	messages.Disks_GrowDisk_FullMethodName:          localRoot,
	messages.Disks_InspectHostPath_FullMethodName:   localRoot,
	messages.Disks_ListBackups_FullMethodName:       localRoot,
	messages.Disks_ListDisks_FullMethodName:         localRoot,
	messages.Disks_MakeDisk_FullMethodName:          localRoot,
	messages.Disks_RemoveDisk_FullMethodName:        localRoot,
	messages.Disks_ReserveDisk_FullMethodName:       localRoot,
	messages.Disks_RestoreDisk_FullMethodName:       localRoot,
	messages.Disks_RestoreImages_FullMethodName:     localRoot,
	messages.Disks_TrimDisk_FullMethodName:          localRoot,
	messages.Disks_VerifyRepository_FullMethodName:  localRoot,

	messages.RepositoryMaintenance_MaintainRepository_FullMethodName: localRoot,

	messages.Feeds_FollowFeed_FullMethodName: connections,

	messages.History_ListChanges_FullMethodName: users,
	messages.History_ReadPast_FullMethodName:    onlyAdministrators,

	messages.Images_ListClusterImages_FullMethodName: users | localRoot,
	messages.Images_PushImage_FullMethodName:         users | localRoot,

	messages.Inspection_FindSpans_FullMethodName:   users,
	messages.Inspection_ListVolumes_FullMethodName: users,

	volumedata.KeptVolumes_ExportKeptVolume_FullMethodName: localRoot,
	volumedata.KeptVolumes_ListKeptVolumes_FullMethodName:  localRoot,

	messages.Members_ListMembers_FullMethodName:     localRoot,
	messages.Members_RestoreSnapshot_FullMethodName: localRoot,
	messages.Members_SaveSnapshot_FullMethodName:    localRoot,

	messages.Mesh_GetMesh_FullMethodName: localRoot,
	messages.Mesh_SetMesh_FullMethodName: localRoot,

	messages.Objects_CreateObject_FullMethodName:  everyone,
	messages.Objects_DeleteObject_FullMethodName:  everyone,
	messages.Objects_DeleteObjects_FullMethodName: everyone,
	messages.Objects_GetObject_FullMethodName:     everyone,
	messages.Objects_ListObjects_FullMethodName:   everyone,
	messages.Objects_PatchObject_FullMethodName:   everyone,
	messages.Objects_UpdateObject_FullMethodName:  everyone,
	messages.Objects_WatchObjects_FullMethodName:  everyone,

	volumedata.PodVolumes_CopyPodVolume_FullMethodName:  users | localRoot,
	volumedata.PodVolumes_ListPodVolumes_FullMethodName: users | localRoot,

	volumedata.StateBackups_TakeStateBackup_FullMethodName: onlyAdministrators,

	messages.Upgrades_GetInstallation_FullMethodName: localRoot,
	messages.Upgrades_StageRelease_FullMethodName:    localRoot,
	messages.Upgrades_StartTrial_FullMethodName:      localRoot,

	messages.Usages_GetUsagePast_FullMethodName:    localRoot,
	messages.Usages_ListConnections_FullMethodName: localRoot,

	volumedata.VolumeData_ExportVolume_FullMethodName: users | localRoot,
	volumedata.VolumeData_ImportVolume_FullMethodName: users | localRoot,

	volumedata.DeletedVolumes_ListKeptData_FullMethodName:  users | localRoot,
	volumedata.DeletedVolumes_UndeleteClaim_FullMethodName: users | localRoot,

	volumedata.VolumeFiles_MeasureVolumeFiles_FullMethodName: users | localRoot,
	volumedata.VolumeFiles_RemoveVolumeFiles_FullMethodName:  users | localRoot,

	messages.Why_AskActor_FullMethodName:         localRoot,
	messages.Why_CheckConnection_FullMethodName:  users,
	messages.Why_GetEvidence_FullMethodName:      users,
	messages.Why_GetPodActivity_FullMethodName:   localRoot,
	messages.Why_GetReason_FullMethodName:        users | localRoot,
	messages.Why_ListObservations_FullMethodName: localRoot,
	messages.Why_ListReasons_FullMethodName:      users,
	messages.Why_ListSockets_FullMethodName:      localRoot,
}

// grpcCaller is what authorization knows about the client of a gRPC call.
type grpcCaller struct {
	user         user.Info
	onSocket     bool // the call came through the unix socket
	byToken      bool // user comes from a token or from impersonation
	impersonated bool
}

func callerOf(ctx context.Context) grpcCaller {
	who, _ := request.UserFrom(ctx)
	from, hasPeer := peer.FromContext(ctx)
	return grpcCaller{
		user:         who,
		onSocket:     hasPeer && from.AuthInfo == nil, // all other connections use TLS
		byToken:      apiserver.ByToken(ctx),
		impersonated: apiserver.Impersonated(ctx) != nil,
	}
}

func (c grpcCaller) isLocalRoot() bool { return c.onSocket && !c.byToken }

// isIn reports whether c is one of the allowed clients.
func (c grpcCaller) isIn(allowed access) bool {
	is := everyone
	if c.isLocalRoot() {
		is |= localRoot
	}
	if rights.HasRoles(c.user) {
		is |= users
	}
	if !c.byToken {
		is |= connections
	}
	if !c.byToken && rights.IsMachine(c.user) {
		is |= nodes
	}
	return is&allowed != 0
}

// needsAdministrator reports whether c must be a cluster administrator to call a method. It returns an error if
// even that would not suffice.
func (c grpcCaller) needsAdministrator(method string) (bool, error) {
	if !strings.HasPrefix(method, ownMethods) { // a program that embeds the agent has added the service
		return !c.isLocalRoot(), nil
	}
	allowed, listed := methodAccess[method]
	if !listed {
		return true, fmt.Errorf("method %s has no authorization rule", method)
	}
	mustBeMaster := c.impersonated && allowed&mastersIfImpersonated != 0
	if mustBeMaster && !slices.Contains(c.user.GetGroups(), user.SystemPrivilegedGroup) {
		return true, fmt.Errorf("user %q is not in the group %s", c.user.GetName(), user.SystemPrivilegedGroup)
	}
	return !c.isIn(allowed), nil
}

// allow authorizes a gRPC call.
func (a *API) allow(ctx context.Context, method string) error {
	if needed, err := callerOf(ctx).needsAdministrator(method); err != nil || !needed {
		return err
	}
	if err := a.REST.Everything(ctx); err != nil {
		return err
	}
	return nil
}

// viewer returns what the user of a gRPC call can read. Root on a worker node's socket can read
// all of that node's replica, in the calls that [API.allow] lets through.
func (a *API) viewer(ctx context.Context) *rights.Viewer {
	if callerOf(ctx).isLocalRoot() {
		return rights.Unrestricted()
	}
	return a.REST.Viewer(ctx)
}
