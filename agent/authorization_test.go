package agent

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apiserver/pkg/authentication/user"
)

// The linked protobuf descriptors cover the services that only some nodes register.
func TestEveryGRPCMethodHasARow(t *testing.T) {
	declared := sets.New(forwarding, actorOutline)
	for file := range protoregistry.GlobalFiles.RangeFiles {
		if strings.HasPrefix(string(file.Package()), "troupe.") {
			declared.Insert(methodsOf(file.Services())...)
		}
	}
	if odd := declared.SymmetricDifference(sets.KeySet(methodAccess)); len(odd) > 0 {
		t.Errorf("methods without a row, or rows without a method: %v", sets.List(odd))
	}
	if _, err := (grpcCaller{onSocket: true}).needsAdministrator(ownMethods + "Agent/Unlisted"); err == nil {
		t.Error("a method without a row was not refused")
	}
}

func methodsOf(services protoreflect.ServiceDescriptors) (names []string) {
	for i := range services.Len() {
		service := services.Get(i)
		for j := range service.Methods().Len() {
			names = append(names, fmt.Sprintf("/%s/%s", service.FullName(), service.Methods().Get(j).Name()))
		}
	}
	return names
}

// These permissions are part of the compatibility promise. A list names services and methods; "*" is all of them.
func TestEachRolesGRPCPermissions(t *testing.T) {
	perObject := []string{
		"Agent/GetVersion",
		"DeletedVolumes/ListKeptData",
		"DeletedVolumes/UndeleteClaim",
		"History/ListChanges",
		"Images/ListClusterImages",
		"Images/PushImage",
		"Inspection/FindSpans",
		"Inspection/ListVolumes",
		"PodVolumes/CopyPodVolume",
		"PodVolumes/ListPodVolumes",
		"Why/CheckConnection",
		"Why/GetEvidence",
		"Why/GetReason",
		"Why/ListReasons",
		"VolumeData/ExportVolume",
		"VolumeData/ImportVolume",
		"VolumeFiles/MeasureVolumeFiles",
		"VolumeFiles/RemoveVolumeFiles",
	}
	withConnection := []string{"Cluster", "Feeds", "Objects"}
	withToken := append([]string{"Objects"}, perObject...)
	anonymous := &user.DefaultInfo{Name: user.Anonymous}
	tenant := &user.DefaultInfo{Name: "ann"}
	master := &user.DefaultInfo{Name: "root", Groups: []string{user.SystemPrivilegedGroup}}
	node := &user.DefaultInfo{Name: "system:node:n2", Groups: []string{user.NodesGroup}}
	all := []string{"*"}
	for _, role := range []struct {
		name          string
		caller        grpcCaller
		administrator bool
		can, except   []string
	}{
		{name: "no user", can: withConnection},
		{name: "anonymous", caller: grpcCaller{user: anonymous}, can: withConnection},
		{name: "a worker node", caller: grpcCaller{user: node}, can: append([]string{"Agent/ListActors/outline"}, withConnection...)},
		{name: "a server node", caller: grpcCaller{user: node}, administrator: true, can: all},
		{name: "a tenant's certificate", caller: grpcCaller{user: tenant}, can: slices.Concat(withConnection, perObject)},
		{name: "a tenant's token", caller: grpcCaller{user: tenant, byToken: true}, can: withToken},
		{name: "a tenant's token on the socket", caller: grpcCaller{user: tenant, byToken: true, onSocket: true}, can: withToken},
		{name: "an administrator's certificate", caller: grpcCaller{user: master}, administrator: true, can: all},
		{name: "a cluster-admin's token", caller: grpcCaller{user: tenant, byToken: true}, administrator: true, can: all},
		{name: "root on a server", caller: grpcCaller{user: master, onSocket: true}, administrator: true, can: all},
		{
			name: "root on a worker node", caller: grpcCaller{user: node, onSocket: true},
			can: all, except: []string{"History", "Inspection", "StateBackups", "Why/CheckConnection", "Why/GetEvidence", "Why/ListReasons"},
		},
		{name: "an impersonated tenant", caller: grpcCaller{user: tenant, byToken: true, impersonated: true}, can: withToken},
		{name: "an impersonated node", caller: grpcCaller{user: node, byToken: true, impersonated: true}, can: []string{"Objects"}},
		{name: "an impersonated master", caller: grpcCaller{user: master, byToken: true, impersonated: true}, administrator: true, can: all},
		{
			name: "an impersonated cluster-admin", caller: grpcCaller{user: tenant, byToken: true, impersonated: true}, administrator: true,
			can: all, except: []string{"Cluster"},
		},
	} {
		for method := range sets.KeySet(methodAccess).Insert("/example.Added/Call") {
			name := strings.TrimPrefix(method, ownMethods)
			service, _, _ := strings.Cut(name, "/")
			want := sets.New(role.can...).HasAny("*", service, name) && !sets.New(role.except...).HasAny(service, name)
			needed, err := role.caller.needsAdministrator(method)
			if got := err == nil && (!needed || role.administrator); got != want {
				t.Errorf("%s can call %s: got %t, want %t", role.name, method, got, want)
			}
		}
	}
}
