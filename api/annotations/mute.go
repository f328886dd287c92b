package annotations

import (
	"fmt"
	"strings"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/catalog"
)

// Mute lists the codes for which an object sends no notifications, or is "*" for all codes.
// On a Namespace, it applies to each object in that namespace.
const Mute = "troupe.sh/mute"

const (
	muteName = "mute"
	allCodes = "*"
)

// MutedBy returns the object whose annotation mutes a code for the object of key. get returns nil for an absent object.
func MutedBy(get func(api.Key) api.Object, key api.Key, code catalog.Code) (holder api.Key, muted bool) {
	if key.Resource == "nodes" {
		return api.Key{}, false
	}
	for _, holder := range []api.Key{key, {Resource: "namespaces", Name: key.Namespace}} {
		if o := get(holder); o != nil && listsCode(o.GetAnnotations()[Mute], code) {
			return holder, true
		}
	}
	return api.Key{}, false
}

func listsCode(list string, code catalog.Code) bool {
	for item := range strings.FieldsFuncSeq(list, separatesCodes) {
		if item == code || item == allCodes {
			return true
		}
	}
	return false
}

func separatesCodes(r rune) bool { return r == ',' || r == ' ' || r == '\n' }

// acceptsMute is false for a workload's pods and Jobs, whose notifications name the workload.
func (p metadataSite) acceptsMute() bool {
	if p.kind == pvc {
		return true
	}
	o, isObject := p.Object.(api.Object) // unlike a template
	return isObject && p.kind != "Node" && !Inherited(o)
}

// checkMutedCodes finds the first item of [Mute] that is not a code.
func (p metadataSite) checkMutedCodes() []Finding {
	for item := range strings.FieldsFuncSeq(p.GetAnnotations()[Mute], separatesCodes) {
		if _, known := catalog.Lookup(item); !known && item != allCodes {
			text := fmt.Sprintf(`has the unknown code %.60q: use the root cause's code from "troupe why -o json", or %q for all codes`, item, allCodes)
			return []Finding{{Subject: "annotation " + Mute, Text: text, Problem: p.path == "metadata"}}
		}
	}
	return nil
}
