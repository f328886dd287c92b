package gateways

import (
	"encoding/json"
	"reflect"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	utiljson "k8s.io/apimachinery/pkg/util/json"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/gatewayapi"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/netproxy/ingress/gateway"
)

// maxParents is how many parents the CRDs allow in a route's status.
const maxParents = 32

// settledStatus is a stored version of an object that has been found to have the wanted status.
type settledStatus struct {
	record *journal.Record
	wanted any
}

// statusChanges returns the next writes of status. They are conditional on the version that was
// read, so they cannot overwrite what another controller has written since.
func (s *state) statusChanges(now time.Time) (changes []command.Change) {
	settled := make(map[api.Key]settledStatus, len(s.upToDate))
	for _, o := range s.view.objects {
		key := o.record.Key
		wanted := s.view.desiredStatus(o)
		if wanted == nil {
			continue
		}
		if known := s.upToDate[key]; known.record != o.record || !reflect.DeepEqual(known.wanted, wanted) {
			if len(changes) == maxStatusWrites {
				continue
			}
			current := journal.MustDecode[*api.Custom](o.record)
			if status := mergeStatus(current, wanted, now); !reflect.DeepEqual(status, current.Object["status"]) {
				updated := current.DeepCopyObject().(*api.Custom)
				updated.Object["status"] = status
				changes = append(changes, command.Replace(current, updated))
				continue
			}
		}
		settled[key] = settledStatus{o.record, wanted}
	}
	s.upToDate = settled
	return changes
}

// desiredStatus returns Troupe's part of an object's status, or nil if the status is not Troupe's.
func (v *view) desiredStatus(o *object) any {
	if o.err != nil {
		return nil
	}
	key := o.record.Key
	switch decoded := o.decoded.(type) {
	case *gatewayapi.Class:
		if conditions, ours := v.result.Classes[key]; ours {
			return conditions
		}
	case *gatewayapi.Gateway:
		if status, ours := v.result.Gateways[key]; ours {
			return status
		}
		// Troupe served this Gateway earlier, as its stored summary shows, but now its class does not exist. No
		// other controller will replace the status that Troupe wrote.
		if _, published := v.input.Published[key]; published && v.class(decoded) == nil {
			return orphanStatus(decoded)
		}
	case *gatewayapi.Route:
		return v.result.Routes[key].Parents
	}
	return nil
}

// class returns nil if a Gateway's class does not exist.
func (v *view) class(g *gatewayapi.Gateway) *object {
	return v.byKey[api.Key{Resource: gatewayapi.Classes, Name: g.Spec.GatewayClassName}]
}

// orphanStatus is the last status of a Gateway that has lost its class.
func orphanStatus(g *gatewayapi.Gateway) (s gateway.GatewayStatus) {
	for _, kind := range []string{gateway.Accepted, gateway.Programmed} {
		s.Conditions = append(s.Conditions, metav1.Condition{
			Type: kind, Status: metav1.ConditionUnknown, Reason: gateway.Pending, Message: "the GatewayClass " + g.Spec.GatewayClassName + " does not exist",
		})
	}
	return s
}

// mergeStatus returns the object's status with Troupe's part replaced by wanted.
func mergeStatus(o *api.Custom, wanted any, now time.Time) any {
	stored := o.Object["status"]
	stamp := stamper{o.GetGeneration(), metav1.NewTime(now)}
	switch wanted := wanted.(type) {
	case []metav1.Condition: // of a GatewayClass
		type feature struct {
			Name string `json:"name"`
		}
		status := convert[struct {
			Conditions []metav1.Condition `json:"conditions"`
			Features   []feature          `json:"supportedFeatures"`
		}](stored)
		status.Conditions = stamp.merge(status.Conditions, wanted)
		status.Features = nil
		for _, name := range gateway.Features {
			status.Features = append(status.Features, feature{name})
		}
		return convert[map[string]any](status)
	case gateway.GatewayStatus:
		current := convert[gateway.GatewayStatus](stored)
		wanted.Conditions = stamp.merge(current.Conditions, wanted.Conditions)
		wanted.Listeners = slices.Clone(wanted.Listeners)
		for i, l := range wanted.Listeners {
			var before []metav1.Condition
			if k := slices.IndexFunc(current.Listeners, func(old gateway.ListenerStatus) bool { return old.Name == l.Name }); k >= 0 {
				before = current.Listeners[k].Conditions
			}
			wanted.Listeners[i].Conditions = stamp.merge(before, l.Conditions)
		}
		return convert[map[string]any](wanted)
	}
	return mergeParents(stored, wanted.([]gateway.ParentStatus), stamp)
}

// mergeParents returns a route's status with Troupe's entries in status.parents replaced by wanted. It keeps
// the entries of other controllers, and the order of all entries.
func mergeParents(stored any, wanted []gateway.ParentStatus, stamp stamper) any {
	status, _ := stored.(map[string]any)
	entries, _ := status["parents"].([]any)
	parents := []any{}
	rest := slices.Clone(wanted) // the entries that are not in parents yet
	add := func(p gateway.ParentStatus, before []metav1.Condition) {
		// PartiallyInvalid is absent when it does not apply, and merge would keep the stored one.
		if meta.FindStatusCondition(p.Conditions, gateway.PartiallyInvalid) == nil {
			meta.RemoveStatusCondition(&before, gateway.PartiallyInvalid)
		}
		p.Conditions = stamp.merge(before, p.Conditions)
		parents = append(parents, convert[map[string]any](p))
	}
	for _, entry := range entries {
		current := convert[gateway.ParentStatus](entry)
		if current.ControllerName != gatewayapi.Controller {
			parents = append(parents, entry)
		} else if i := slices.IndexFunc(rest, func(p gateway.ParentStatus) bool { return reflect.DeepEqual(p.ParentRef, current.ParentRef) }); i >= 0 {
			add(rest[i], current.Conditions)
			rest = slices.Delete(rest, i, i+1)
		}
	}
	for _, p := range rest {
		if len(parents) < maxParents {
			add(p, nil)
		}
	}
	if len(entries)+len(parents) == 0 {
		return stored
	}
	return map[string]any{"parents": parents}
}

// stamper holds the observedGeneration and lastTransitionTime for the conditions of one object.
type stamper struct {
	generation int64
	now        metav1.Time
}

// merge sets the wanted conditions in stored. Other conditions, and the times of unchanged ones, stay.
func (s stamper) merge(stored, wanted []metav1.Condition) []metav1.Condition {
	for _, c := range wanted {
		c.ObservedGeneration, c.LastTransitionTime = s.generation, s.now
		meta.SetStatusCondition(&stored, c)
	}
	return stored
}

// convert goes through JSON. The parts of a stored status that do not fit T are dropped.
func convert[T any](from any) (to T) {
	data, _ := json.Marshal(from)
	_ = utiljson.Unmarshal(data, &to)
	return to
}
