package dashboard

import (
	"strings"

	"github.com/troupe-sh/troupe/api"
)

const (
	podResource        = "pods"
	nodeResource       = "nodes"
	serviceResource    = "services"
	eventResource      = "events"
	jobResource        = "jobs.batch"
	cronJobResource    = "cronjobs.batch"
	ingressResource    = "ingresses.networking.k8s.io"
	replicaSetResource = "replicasets.apps"

	backupsPage      = "backups"
	certificatesPage = "certificates"
	imagesPage       = "images"
)

// menuGroup is a heading of the menu with its entries.
type menuGroup struct {
	Name    string
	Entries []menuEntry
}

type menuEntry struct {
	Text, Link string
	Current    bool
}

// menuPages lists the pages of each group: resources, and the pages that pageTitles names.
var menuPages = []struct {
	name  string
	pages []string
}{
	{"Cluster", []string{"", eventResource, "changes", nodeResource, "namespaces", "actors"}},
	{"Workloads", []string{podResource, "deployments.apps", "statefulsets.apps", "daemonsets.apps", jobResource, cronJobResource, replicaSetResource, "replicationcontrollers"}},
	{"Network", []string{serviceResource, ingressResource, certificatesPage}},
	{"Storage", []string{api.Claims, backupsPage, "configmaps", imagesPage}},
}

var pageTitles = map[string]string{
	"": "Overview", "changes": "Changes", "actors": "Actors", api.Claims: "PVCs",
	backupsPage: "Backups", certificatesPage: "Certificates", imagesPage: "Images",
}

// menu returns the pages that the user can open, with the entry of the page current marked.
func (p *Page) menu(current string) (groups []menuGroup) {
	for _, g := range menuPages {
		group := menuGroup{Name: g.name}
		for _, page := range g.pages {
			if p.authorizeList(page) != nil {
				continue
			}
			entry := menuEntry{Text: pageTitles[page], Link: pageURL("./"+page, "ns", p.namespace), Current: page == current}
			if entry.Text == "" {
				entry.Text = plural(p.Hub.KindFor(page))
			}
			group.Entries = append(group.Entries, entry)
		}
		if len(group.Entries) > 0 {
			groups = append(groups, group)
		}
	}
	return groups
}

// plural returns the name of a kind's resource with the kind's capitals, such as NetworkPolicies.
func plural(k *api.Kind) string {
	resource, lower := k.GroupResource().Resource, strings.ToLower(k.Kind)
	common := 0
	for common < min(len(resource), len(lower)) && resource[common] == lower[common] {
		common++
	}
	if common == 0 {
		return k.Kind
	}
	return k.Kind[:common] + resource[common:]
}
