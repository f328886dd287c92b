package agent

import (
	"context"
	"net/http"

	"github.com/asynkron/protoactor-go/actor"
	"k8s.io/apiserver/pkg/authentication/serviceaccount"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/client-go/rest"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/loopback"
)

// Guests are upstream Kubernetes controllers that run inside the leader's agent. They call the API
// in-process. Their writes are bound to one term of leadership, so a deposed leader's cannot succeed.

// guestClients returns the function that configures a guest's API client, with the identity that the
// controller has in Kubernetes.
func (a *Agent) guestClients(term journal.Epoch) func(context.Context, string) *rest.Config {
	return func(lifetime context.Context, account string) *rest.Config {
		const namespace = "kube-system"
		who := &user.DefaultInfo{
			Name:   serviceaccount.MakeUsername(namespace, account),
			Groups: append(serviceaccount.MakeGroupNames(namespace), user.AllAuthenticated),
		}
		if account == user.KubeControllerManager {
			who = &user.DefaultInfo{Name: account, Groups: []string{user.AllAuthenticated}}
		}
		h := a.termHandler(lifetime, term.String())
		return loopback.Config(func() http.Handler { return h }, who, account)
	}
}

// termKey is the context key for the term of leadership to which a request's writes are bound.
type termKey struct{}

// termHandler serves the API until lifetime ends. Requests wait until the API server exists, and their
// writes succeed only during term.
func (a *Agent) termHandler(lifetime context.Context, term string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithCancel(context.WithValue(r.Context(), termKey{}, term))
		defer cancel()
		unregister := context.AfterFunc(lifetime, cancel)
		defer unregister()
		select {
		case <-a.apiReady:
		case <-ctx.Done():
		}
		if lifetime.Err() != nil || ctx.Err() != nil {
			http.Error(w, "the controller that sent this request has stopped", http.StatusServiceUnavailable)
			return
		}
		a.api.REST.Handles().ServeHTTP(w, r.WithContext(ctx))
	})
}

// commit sends a request's write to the leader. A write that is bound to a term goes only to the
// local registry (the actor that orders all writes), which knows whether the term has ended.
func (a *Agent) commit(ctx context.Context, c *command.Commit) (*command.Committed, error) {
	asker := a.Asker()
	if term, ok := ctx.Value(termKey{}).(string); ok {
		c.Term = term
		asker.To = func() *actor.PID { return a.System.NewLocalPID(actors.RegistryPath) }
	}
	return asker.Commit(ctx, c)
}
