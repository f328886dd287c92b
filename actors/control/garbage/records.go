package garbage

// The collector sees every write of every kind. This file lets it leave most objects encoded.

import (
	"fmt"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// mayNeedCollection is false only for an object that has neither an owner nor a finalizer of the collector.
func mayNeedCollection(record *journal.Record) bool {
	encrypted := record.Key.Resource == api.Secrets
	if encrypted || hasOwners(record) {
		return true
	}
	return record.Mentions(metav1.FinalizerDeleteDependents) || record.Mentions(metav1.FinalizerOrphanDependents)
}

func hasOwners(record *journal.Record) bool {
	anyOwner := api.OwnedBy("")
	return slices.ContainsFunc(record.Index, func(term string) bool { return strings.HasPrefix(term, anyOwner) })
}

// read caches only an object that has owners, because [state.collect] and the owners' controllers read it next.
func read(record *journal.Record) api.Object {
	if hasOwners(record) {
		return reconcile.Object(record)
	}
	return peek(record)
}

// peek is [reconcile.Object] without filling the record's cache.
func peek(record *journal.Record) api.Object {
	object, err := record.Peek()
	if err != nil {
		panic(fmt.Errorf("read %s: %w", record.Key, err)) // the supervisor reports it
	}
	return object
}
