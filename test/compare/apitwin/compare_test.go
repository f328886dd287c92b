//go:build integration && long

package apitwin

import (
	"fmt"
	"io"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/troupe-sh/troupe/test/lab/harness"
)

// differences returns the fields in which two observations differ. If the status codes do, that is all.
func differences(request string, ours, theirs object) (all []difference) {
	ourResponse, _ := ours["response"].(object)
	theirResponse, _ := theirs["response"].(object)
	code := fmt.Sprint(theirResponse["code"])
	if ourResponse["code"] != theirResponse["code"] {
		summary := func(r object) string {
			body := r["body"]
			if status, ok := body.(object); ok {
				body = text(status, "message")
			}
			return fmt.Sprint(r["code"], " ", body)
		}
		return []difference{{request, code, "code", summary(ourResponse), summary(theirResponse)}}
	}
	var walk func(field string, a, b any)
	walk = func(field string, a, b any) {
		if reflect.DeepEqual(a, b) {
			return
		}
		aFields, bFields := fieldsOf(a), fieldsOf(b)
		if aFields == nil || bFields == nil {
			all = append(all, difference{request, code, field[1:], string(format(a)), string(format(b))})
			return
		}
		for _, key := range sets.List(sets.KeySet(aFields).Union(sets.KeySet(bFields))) {
			aValue, inA := aFields[key]
			bValue, inB := bFields[key]
			if !inA {
				aValue = missing
			}
			if !inB {
				bValue = missing
			}
			walk(field+"."+key, aValue, bValue)
		}
		if aOrder, bOrder := commonOrder(a, bFields), commonOrder(b, aFields); !slices.Equal(aOrder, bOrder) {
			all = append(all, difference{request, code, field[1:] + ".(order)", fmt.Sprint(aOrder), fmt.Sprint(bOrder)})
		}
	}
	walk("", ours, theirs)
	return all
}

// fieldsOf returns the fields of an object, or the items of a list by their keys. It returns nil for other values.
func fieldsOf(value any) object {
	list, isList := value.([]any)
	if !isList {
		o, _ := value.(object)
		return o
	}
	fields := object{}
	for i, key := range keysOf(list) {
		fields[key] = list[i]
	}
	return fields
}

// keysOf returns the names of a list's items if they have distinct ones, or else their indexes.
func keysOf(list []any) []string {
	var names, indexes []string
	for i, item := range list {
		o, _ := item.(object)
		names = append(names, text(o, "name")+text(o, "metadata", "name")+text(o, "resource")+text(o, "subresource"))
		indexes = append(indexes, strconv.Itoa(i))
	}
	if slices.Contains(names, "") || sets.New(names...).Len() < len(list) {
		return indexes
	}
	return names
}

// commonOrder returns the keys of a list's items that are also in other.
func commonOrder(value any, other object) []string {
	list, _ := value.([]any)
	return slices.DeleteFunc(keysOf(list), func(key string) bool { return other[key] == nil })
}

// report collects the unlisted differences of a test in groups, because one fault shows in hundreds of requests.
type report struct {
	requests atomic.Int64
	mu       sync.Mutex
	groups   map[string][]difference
}

func newReport(t *testing.T) *report {
	r := &report{groups: map[string][]difference{}}
	t.Cleanup(func() {
		harness.Summarize(t, "compared %d requests in %s", r.requests.Load(), t.Name())
		for _, key := range slices.Sorted(maps.Keys(r.groups)) {
			d := r.groups[key][0]
			t.Errorf("%s differs in %d requests, such as\n%s\n    Troupe:     %.700s\n    Kubernetes: %.700s", d.field, len(r.groups[key]), d.request, d.troupe, d.kubernetes)
		}
	})
	return r
}

// particulars matches the numbers and quoted names that keep equal differences from having equal text.
var particulars = regexp.MustCompile(`\d{4,}|\\"[^"]*\\"|/apis?/[^ "]*`)

// compare records the differences between the observations of a request on Troupe and on Kubernetes.
func (r *report) compare(request string, ours, theirs object) {
	r.requests.Add(1)
	for _, d := range slices.DeleteFunc(differences(request, ours, theirs), isListed) {
		r.add(d)
	}
}

func (r *report) add(d difference) {
	general := func(text string) string { return particulars.ReplaceAllString(text, "") }
	key := fmt.Sprintf("%s %.35s %.100s", general(d.field), general(d.troupe), general(d.kubernetes))
	r.mu.Lock()
	defer r.mu.Unlock()
	r.groups[key] = append(r.groups[key], d)
}

// usedListings holds the indexes of the entries of listed that have matched.
var usedListings sync.Map

func isListed(d difference) bool {
	at := slices.IndexFunc(listed, func(l listing) bool { return l.matches(d) })
	if at >= 0 {
		usedListings.Store(at, true)
	}
	return at >= 0
}

// reportUnusedListings reports whether every listed difference still exists, if all tests have run.
func reportUnusedListings(w io.Writer) (ok bool) {
	if harness.Focus().String() != "" || !allTestsRun() {
		return true
	}
	ok = true
	for i, l := range listed {
		if _, used := usedListings.Load(i); !used && l.field != "" && !l.sometimes {
			fmt.Fprintf(w, "a listed difference no longer exists: %s\n", l.reason)
			ok = false
		}
	}
	return ok
}
