package manifestcheck

import (
	"slices"
	"strings"
)

// notes returns the report's remarks about the input as a whole, which may be an export from another cluster.
// applied are the objects that the check applied. generated counts those that it skipped because a controller
// creates them, such as a Deployment's ReplicaSets. assumed are the namespaces that the input uses but does not
// define, so that the check had to create them.
func notes(applied []*object, generated int, assumed []string) []string {
	all := []string{}
	if len(assumed) > 0 {
		all = append(all, "create these namespaces first, which are not in the input: "+strings.Join(assumed, ", "))
	}
	if generated > 0 {
		all = append(all, "the skipped objects belong to controllers in the input, which create them again: leave them out")
	}
	if slices.ContainsFunc(applied, func(o *object) bool { return o.GetUID() != "" || o.GetResourceVersion() != "" }) {
		all = append(all, "objects have the metadata.uid or metadata.resourceVersion of another cluster, so only their first apply succeeds: remove these fields")
	}
	// Webhooks, admission policies, APIServices and quotas are applied only as a dry run, so they could not reject
	// any other object. Nodes are a dry run too, but have nothing to enforce.
	var unenforced []string
	for _, o := range applied {
		if onlyValidated(o.kind()) && o.item.Kind != "Node" {
			unenforced = append(unenforced, o.item.Kind)
		}
	}
	if len(unenforced) > 0 {
		slices.Sort(unenforced)
		all = append(all, "objects of these kinds were validated, but not enforced on the others: "+strings.Join(slices.Compact(unenforced), ", "))
	}
	return all
}
