package builtin

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	kadmission "k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/endpoints/request"
	"k8s.io/kubernetes/pkg/apis/core"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/control/notifications"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/agent"
	"github.com/troupe-sh/troupe/api/notify"
	"github.com/troupe-sh/troupe/apiserver"
	"github.com/troupe-sh/troupe/cluster/features"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/webhook"
	"github.com/troupe-sh/troupe/internal/build"
	"github.com/troupe-sh/troupe/messages"
)

// Notifications declares "troupe notify".
func Notifications(a *agent.Agent, ports notifications.Ports) agent.Feature {
	isAdmin := func(who user.Info) bool {
		return a.Served().REST.Viewer(request.WithUser(context.Background(), who)).Unrestricted()
	}
	return agent.Feature{
		Gates: []features.Feature{features.Notifications},
		Admission: func(hub *journal.Hub) apiserver.Admission {
			return apiserver.Admission{Check: func(req kadmission.Attributes) error {
				if err := checkDestination(req, hub, isAdmin); err != nil {
					return kadmission.NewForbidden(req, err)
				}
				return nil
			}}
		},
		Control: func(d actors.ControlDeps) []supervise.Node {
			c := notifications.Config{Deps: d.Reconciler(), Ports: ports, Log: d.Log, VerifyLeader: d.Journal.VerifyLeader}
			return []supervise.Node{supervise.Leaf("notifications", "sends problems and pings to the notification destinations", notifications.New(c))}
		},
		Observer: func(context.Context) ([]*messages.Observation, error) {
			if !a.Leads() {
				return nil, nil
			}
			return notifications.FailingDestinations(a.Replica()), nil
		},
	}
}

func (h Host) notifications() agent.Feature {
	return Notifications(h.Agent, notifications.Ports{Cluster: cmp.Or(h.Cluster, h.Settings.Name), Problems: h.Agent.Problems, Send: webhook.New("troupe/" + build.Version())})
}

// checkDestination reserves destinations for administrators: a destination receives the problems of
// all namespaces, and makes the leader send requests from its host's network.
func checkDestination(req kadmission.Attributes, replica features.Replica, isAdmin func(user.Info) bool) error {
	updated, _ := req.GetObject().(*core.Secret)
	old, _ := req.GetOldObject().(*core.Secret)
	isDestination := func(s *core.Secret) bool { return s != nil && corev1.SecretType(s.Type) == notify.SecretType }
	switch {
	case req.GetNamespace() != metav1.NamespaceSystem || !isDestination(old) && !isDestination(updated):
		return nil
	case !isAdmin(req.GetUserInfo()):
		return errors.New("changing a notification destination requires the ClusterRole cluster-admin")
	case updated == nil: // a deletion
		return nil
	}
	if _, err := notify.DestinationOf(&corev1.Secret{ObjectMeta: updated.ObjectMeta, Data: updated.Data}); err != nil {
		return fmt.Errorf("invalid notification destination: %w", err)
	}
	if isDestination(old) {
		return nil
	}
	return features.Check(replica, features.Notifications)
}
