package agent

import (
	"log/slog"
	"testing"

	"google.golang.org/grpc/peer"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/endpoints/request"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/apiserver"
	"github.com/troupe-sh/troupe/cluster/journal/model"
	"github.com/troupe-sh/troupe/cluster/storage"
	"github.com/troupe-sh/troupe/messages"
)

// Root on a worker node's socket has only the node's permissions. A cluster-wide call is refused, because its result
// would be incomplete. alsoMachine means that the node's identity may call the method, and not only an administrator.
func TestAWorkersSocketRefusesClusterWideCalls(t *testing.T) {
	store := storage.New(storage.Config{Hub: model.New(model.Options{Decode: api.Decode}).Hub()})
	rest, err := apiserver.New(apiserver.Config{Store: store, Streams: &apiserver.Relay{}, Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	a := &API{REST: rest}
	machine := &user.DefaultInfo{Name: "system:node:n2", Groups: []string{user.NodesGroup, user.AllAuthenticated}}
	root := &user.DefaultInfo{Name: "root", Groups: []string{user.SystemPrivilegedGroup}}
	for method, alsoMachine := range map[string]bool{
		messages.Agent_ListActors_FullMethodName:    true,
		messages.Why_GetReason_FullMethodName:       true,
		messages.Why_GetEvidence_FullMethodName:     false,
		messages.Why_ListReasons_FullMethodName:     false,
		messages.History_ListChanges_FullMethodName: false,
		messages.History_ReadPast_FullMethodName:    false,
	} {
		for _, who := range []user.Info{machine, root} {
			ctx := peer.NewContext(request.WithUser(t.Context(), who), &peer.Peer{})
			if err := a.allow(ctx, method); (err == nil) != (alsoMachine || who == user.Info(root)) {
				t.Errorf("%s calls %s: %v", who.GetName(), method, err)
			}
		}
	}
}
