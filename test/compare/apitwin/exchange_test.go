//go:build integration && long

package apitwin

import (
	"context"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"
)

// exchange is one planned request on one server.
type exchange struct {
	server    *server
	operation *operation
	plan      *plan
	subject   subject
}

// expand returns the planned request with its variables replaced. In the query, $CASE is the subject's label, $NAME its
// name, $CREATED the resourceVersion of its creation, and $LATEST that of a new list.
func (e exchange) expand() message {
	m := e.plan.message
	m.target = strings.NewReplacer("{namespace}", namespace, "{name}", e.subject.name(), "{path}", "a//b").Replace(m.target)
	query := url.Values{}
	for key := range e.plan.query {
		value := e.plan.query.Get(key)
		if value == "$LATEST" {
			list, _ := e.server.call(http.MethodGet, e.subject.resource.collection(namespace)+"?limit=1", nil) // a failure shows as a difference
			value = text(list, "metadata", "resourceVersion")
		}
		query.Set(key, strings.NewReplacer("$CASE", e.subject.serial.name(), "$NAME", e.subject.name(), "$CREATED", e.subject.created).Replace(value))
	}
	if len(query) > 0 {
		m.target += "?" + query.Encode()
	}
	return m
}

// write sends a request that may change its object, and reads the object afterwards.
func (e exchange) write() object {
	var r response
	for range 5 {
		before, _ := e.read()
		m := e.expand()
		m.body = e.plan.editText(e.body(before))
		r = e.server.send(m)
		after, _ := e.read()
		lostToController := r.code == http.StatusConflict && text(before, "metadata", "resourceVersion") != text(after, "metadata", "resourceVersion")
		if !lostToController {
			break
		}
	}
	seen := object{"response": e.observe(r)}
	if len(e.subject.objects) > 0 {
		seen["stored"] = e.observeStored(r.err() != nil || e.plan.query.Has("dryRun"))
	}
	if strings.HasPrefix(e.operation.verb, "delete") {
		seen["bystanders"] = e.subject.observeBystanders(e.server)
	}
	return seen
}

// read returns the subject as an update would read it. It reads nothing for other verbs.
func (e exchange) read() (object, error) {
	if e.operation.verb != "update" && e.operation.verb != "patch" {
		return nil, nil
	}
	if e.operation.subresource == "scale" {
		return e.server.call(http.MethodGet, e.subject.path()+"/scale", nil)
	}
	return e.server.call(http.MethodGet, e.subject.path(), nil)
}

// body returns the request's body. current is nil if the object does not exist.
func (e exchange) body(current object) []byte {
	o, mediaType := e.operation, e.plan.header.Get("Content-Type")
	switch o.verb {
	case "create":
		return encode(mediaType, e.plan.editBody(e.newObject()))
	case "update":
		if current == nil {
			current = e.newObject()
		}
		return encode(mediaType, e.plan.editBody(merge(current, o.resource.sample().change(o.subresource))))
	case "patch":
		change := e.plan.editBody(o.resource.sample().change(o.subresource))
		switch types.PatchType(mediaType) {
		case types.JSONPatchType:
			return format(jsonPatch(current, change))
		case types.ApplyYAMLPatchType:
			return format(merge(e.newObject(), change))
		}
		return format(change)
	}
	if options := e.plan.editBody(nil); options != nil {
		return format(options)
	}
	return nil
}

// newObject returns an object of the operation's kind, with the subject's name.
func (e exchange) newObject() object {
	o := e.operation
	named := object{"apiVersion": o.kind.GroupVersion().String(), "kind": o.kind.Kind, "metadata": object{"name": e.subject.name()}}
	switch {
	case o.subresource != "" && o.verb == "create":
		return merge(samples[o.kind].instance(e.subject.serial), named)
	case o.subresource != "":
		return named
	case len(e.subject.objects) == 0: // a review
		return samples[o.kind].instance(e.subject.serial)
	}
	return e.subject.objects[0]
}

// jsonPatch returns the operations that make the change in the first two levels of current.
func jsonPatch(current, change object) []object {
	operations := []object{}
	merged := merge(current, change)
	for _, key := range slices.Sorted(maps.Keys(change)) {
		inner, changesObject := change[key].(object)
		if _, exists := current[key].(object); !exists || !changesObject {
			operations = append(operations, object{"op": "add", "path": "/" + key, "value": change[key]})
			continue
		}
		for _, field := range slices.Sorted(maps.Keys(inner)) {
			operations = append(operations, object{"op": "add", "path": "/" + key + "/" + field, "value": merged[key].(object)[field]})
		}
	}
	return operations
}

// observeStored returns the subject's state after a write. unchanged means that it was a dry run, or has failed.
func (e exchange) observeStored(unchanged bool) any {
	var r response
	var stored object
	var awaitsFinalizer bool
	// An object can outlast its last finalizer, but only briefly.
	_ = wait.PollUntilContextTimeout(context.Background(), 20*time.Millisecond, requestTimeout, true, func(context.Context) (bool, error) {
		r = e.server.send(message{method: http.MethodGet, target: e.subject.path(), user: administrator})
		stored = parse(r.body)
		terminating := text(stored, "metadata", "deletionTimestamp") != ""
		awaitsFinalizer = terminating && strings.Contains(string(r.body), `"finalizers"`)
		return !terminating || awaitsFinalizer, nil
	})
	if r.err() != nil && r.code != http.StatusNotFound {
		return r.err().Error()
	}
	if r.code == http.StatusNotFound || awaitsFinalizer {
		return "absent or awaiting a finalizer" // controllers remove those at their own pace
	}
	controlled := e.subject.resource.sample().Controlled
	if e.operation.subresource == "binding" { // a controller fails a pod on a missing node
		controlled = []string{"status"}
	}
	seen := object{}
	if unchanged { // the entry of a status write would otherwise be removed with the controlled fields
		seen["managedFields"] = slices.Sorted(maps.Keys(ownManagedFields(stored["metadata"].(object)["managedFields"])))
	}
	seen["object"] = mask(withoutControlled(stored, controlled))
	if len(controlled) == 0 {
		seen["written"] = text(stored, "metadata", "resourceVersion") != e.subject.created
	}
	return seen
}

// get sends a request that changes nothing.
func (e exchange) get() object { return object{"response": e.observe(e.server.send(e.expand()))} }

// list follows a list through all its pages, and keeps the subject's objects.
func (e exchange) list() object {
	m := e.expand()
	first := e.server.send(m)
	list, isObject := decode(first.header.Get("Content-Type"), first.body).(object)
	if first.err() != nil || !isObject {
		return object{"response": e.observe(first)}
	}
	field := "items"
	if text(list, "kind") == "Table" {
		field = "rows"
	}
	all, _ := list[field].([]any)
	firstPage := len(all)
	for page := list; text(page, "metadata", "continue") != ""; {
		target, _ := url.Parse(m.target) // it has been sent
		query := target.Query()
		if query.Get("continue") == text(page, "metadata", "continue") {
			return object{"later page": "repeats its token"}
		}
		query.Set("continue", text(page, "metadata", "continue"))
		query.Del("resourceVersion")
		query.Del("resourceVersionMatch")
		m.target = strings.Split(m.target, "?")[0] + "?" + query.Encode()
		next := e.server.send(m)
		if next.err() != nil {
			return object{"later page": e.observe(next)}
		}
		page, _ = decode(next.header.Get("Content-Type"), next.body).(object)
		items, _ := page[field].([]any)
		all = append(all, items...)
	}
	selected := e.plan.query.Has("labelSelector") || e.plan.query.Has("fieldSelector")
	if !selected { // the clusters differ in their other objects, and so in their pages
		all = slices.DeleteFunc(all, func(item any) bool {
			return !strings.Contains(string(format(item)), `"case":"`+e.subject.serial.name())
		})
		firstPage = 0
		metadata, _ := list["metadata"].(object)
		delete(metadata, "continue")
		delete(metadata, "remainingItemCount")
	}
	if len(all) > 0 || !selected {
		list[field] = all
	}
	return object{"response": e.observeDecoded(first, list), "first page": firstPage}
}
