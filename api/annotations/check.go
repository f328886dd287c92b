package annotations

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/internal/spelling"
)

// maxKeys bounds the work for one map of labels or annotations.
const maxKeys = 10

var knownNames = slices.Sorted(maps.Keys(kindsOf))

// Finding is a label or an annotation that has no effect.
type Finding struct {
	Subject string // "annotation KEY" or "label KEY"
	Text    string // continues Subject, and ends with the next step
	// Problem means that the user evidently wants a feature, and gets it by correcting this object.
	Problem bool
}

// Check returns the findings of an object and of the templates in it. It is cheap if there are none.
func Check(o api.Object) (found []Finding) {
	places := appendPlaces(make([]metadataSite, 0, 4), o)
	for i, p := range places {
		found = append(found, p.checkMutedCodes()...)
		for _, field := range []struct {
			name string
			keys map[string]string
		}{{"annotation", p.GetAnnotations()}, {"label", p.GetLabels()}} {
			for _, key := range p.doubtfulKeys(field.name, field.keys) {
				advice, problem := p.advise(field.name, key, places)
				// A PVC template can be immutable, so its PVCs have the problem.
				f := Finding{field.name + " " + key, fmt.Sprintf("has no effect in %s.%ss: %s", p.path, field.name, advice), problem && (i == 0 || p.kind != pvc)}
				if advice != "" && !slices.Contains(found, f) {
					found = append(found, f)
				}
			}
		}
	}
	return found
}

// doubtfulKeys returns the first keys that seem to be meant for Troupe and are not valid here.
func (p metadataSite) doubtfulKeys(field string, all map[string]string) (keys []string) {
	for key := range all {
		keyDomain, name, ok := strings.Cut(key, "/")
		valid := keyDomain == domain && (field == "annotation" && p.accepts(name) || slices.Contains(setByTroupe, name))
		if ok && !valid && resemblesDomain(strings.ToLower(keyDomain)) {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	return keys[:min(len(keys), maxKeys)]
}

func resemblesDomain(given string) bool {
	return strings.Contains(given, "troupe") || strings.HasPrefix(given, "t") && spelling.Distance(given, domain, 3) < 3
}

// singleHolders has the annotations that apply to only one object, with its [NAMESPACE/]NAME.
var singleHolders = map[string]string{
	"yield-ports":           "kube-system/troupe-ingress",
	"source-check-exempt":   "kube-system",
	"network-limits-exempt": "kube-system",

	"ingress-address":            "kube-system",
	"share-ingress-address-with": "kube-system",
}

// accepts reports whether an annotation can have an effect here. An operator can pass any on.
func (p metadataSite) accepts(name string) bool {
	if name == muteName {
		return p.acceptsMute()
	}
	kinds, known := kindsOf[name]
	if only, ok := singleHolders[name]; ok && p.GetName() != path.Base(only) {
		return false
	}
	return known && (p.kind == "" || slices.Contains(kinds, p.kind))
}

// advise returns how to correct a doubtful key, or "" if it does no harm. problem becomes [Finding.Problem]. places
// are the object's own metadata, followed by that of its templates, and p is the one that has the key.
func (p metadataSite) advise(field, key string, places []metadataSite) (advice string, problem bool) {
	_, given, _ := strings.Cut(strings.ToLower(key), "/")
	hasTroupePrefix := field == "annotation" && strings.HasPrefix(key, prefix)
	name := nearest(given)
	if name == "" && hasTroupePrefix {
		valid := slices.DeleteFunc(slices.Clone(knownNames), func(name string) bool { return p.kind == "" || !p.accepts(name) })
		related := slices.DeleteFunc(slices.Clone(valid), func(name string) bool { return !sharesWord(name, given) })
		switch {
		case len(related) > 0:
			return "it is unknown; did you mean " + prefix + strings.Join(related, " or "+prefix) + "?", true
		case len(valid) > 0:
			return "it is unknown; remove it, or use one of " + prefix + strings.Join(valid, ", "+prefix), false
		}
		return "it is unknown; remove it", false
	}
	setCorrectly := slices.ContainsFunc(places, func(other metadataSite) bool { return other.accepts(name) && other.GetAnnotations()[prefix+name] != "" })
	if name == "" || setCorrectly && key == prefix+name {
		return "", false
	}
	var steps []string
	if key != prefix+name {
		steps = append(steps, "rename it to "+prefix+name)
	}
	switch target := slices.IndexFunc(places, func(other metadataSite) bool { return other.accepts(name) }); {
	case p.accepts(name):
		if field == "label" {
			steps = append(steps, "move it to "+p.path+".annotations")
		}
	case name == "progress-deadline" && places[0].kind == "Deployment":
		steps = []string{"replace it with spec.progressDeadlineSeconds"}
	case name == muteName && p.kind == "Node":
		steps = []string{"remove it, because a node's problems cannot be muted"}
	case name == muteName && target < 0:
		steps = append(steps, "move it to the annotations of the workload")
	case singleHolders[name] != "":
		steps = append(steps, "move it to the annotations of the "+kindsOf[name][0]+" "+singleHolders[name])
	case target >= 0 && places[target].kind == pvc:
		steps = append(steps, "move it to the annotations of the existing PersistentVolumeClaims, and for new ones to "+places[target].path+".annotations")
	case target >= 0:
		steps = append(steps, "move it to "+places[target].path+".annotations")
	default:
		steps = append(steps, "move it to the annotations of the "+strings.Join(kindsOf[name], " or "))
	}
	// Operators put the same annotations on everything that they create.
	copiedByOperator := key == prefix+name && !p.accepts(name) && metav1.GetControllerOfNoCopy(places[0].Object) != nil
	return strings.Join(steps, " and "), !setCorrectly && !copiedByOperator
}

// nearest returns the annotation of which given is a misspelling, or "".
func nearest(given string) (best string) {
	limit := 2 + len(given)/6
	for _, name := range knownNames {
		if d := spelling.Distance(given, name, limit); d < limit {
			best, limit = name, d
		}
	}
	return best
}

// sharesWord ignores short words, such as "to" and "with".
func sharesWord(name, given string) bool {
	return slices.ContainsFunc(strings.Split(name, "-"), func(word string) bool { return len(word) > 3 && word != "with" && strings.Contains(given, word) })
}

// SetByTroupe returns the annotations and labels that Troupe writes, without their prefix.
func SetByTroupe() []string { return slices.Clone(setByTroupe) }
