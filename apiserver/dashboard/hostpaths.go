package dashboard

import (
	"maps"
	"slices"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/volumepolicy"
)

const notBackedUp = "not backed up"

// hostPathsOf returns the writable host paths of a workload or a pod.
func hostPathsOf(o api.Object) []string {
	if spec, _ := api.PodSpecOf(o); spec != nil {
		return volumepolicy.WritableHostPaths(spec)
	}
	return nil
}

func hostPathItems(o api.Object) []cell {
	return limitedCells(hostPathsOf(o), func(path string) cell { return cell{Text: abbreviate(path, 200), More: notBackedUp} })
}

// withHostPaths adds the host paths of an app's workloads to the last backup of its PVCs.
func withHostPaths(ofClaims cell, workloads []api.Object) cell {
	switch {
	case !slices.ContainsFunc(workloads, func(o api.Object) bool { return len(hostPathsOf(o)) > 0 }):
		return ofClaims
	case ofClaims.empty():
		return cell{Text: notBackedUp, More: "host paths"}
	}
	ofClaims.More = "host paths are " + notBackedUp
	return ofClaims
}

// hostPathBackups returns the table of the workloads' writable host paths.
func (p *Page) hostPathBackups() table {
	t := table{Caption: "Writable host paths", Columns: []column{{Name: "Path"}, {Name: "Workload"}, {Name: "Last backup"}}}
	byApp := p.workloadsByApp()
	for _, id := range slices.SortedFunc(maps.Keys(byApp), compareApps) {
		for _, o := range byApp[id] {
			for _, path := range hostPathsOf(o) {
				workload := cell{Text: o.GetName(), Link: linkTo(api.KeyOf(o)), More: o.GetNamespace()}
				t.Rows = append(t.Rows, []cell{{Text: abbreviate(path, 200)}, workload, {Text: notBackedUp}})
			}
		}
	}
	return t
}
