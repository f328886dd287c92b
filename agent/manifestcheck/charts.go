package manifestcheck

import (
	"cmp"
	"slices"
	"strings"

	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/troupe-sh/troupe/api/checkreport"
)

// A repository often has Flux or Argo CD install its add-ons from charts, which a check cannot download. For the
// common ones, --skip-unknown adds stand-ins, so that their classes and controllers are not reported as missing.

// standIns returns the objects of the chart that the findings about other objects depend on.
func (c chart) standIns() []*object {
	switch c.name {
	case "traefik":
		class := standIn(ingressClassKind, cmp.Or(stringAt(c.values, "ingressClass.name"), "traefik"), fields{"spec": fields{"controller": "traefik.io/ingress-controller"}})
		class.SetAnnotations(map[string]string{networkingv1.AnnotationIsDefaultIngressClass: "true"})
		return []*object{class, c.controller()}
	case "ingress-nginx":
		name := cmp.Or(stringAt(c.values, "controller.ingressClassResource.name"), "nginx")
		return []*object{standIn(ingressClassKind, name, fields{"spec": fields{"controller": "k8s.io/ingress-nginx"}})}
	case "longhorn":
		return []*object{standIn(storageClassKind, "longhorn", fields{"provisioner": "driver.longhorn.io"})}
	case "metallb", "kube-vip", "tailscale-operator":
		return []*object{c.controller()}
	}
	return nil
}

// controller returns a Deployment whose image has the chart's name, by which package migration recognizes an add-on.
func (c chart) controller() *object {
	labels := fields{"chart": c.name}
	o := standIn(schema.GroupKind{Group: "apps", Kind: "Deployment"}, "chart-"+c.name, fields{"spec": fields{
		"selector": fields{"matchLabels": labels},
		"template": fields{"metadata": fields{"labels": labels}, "spec": fields{"containers": []any{fields{"name": "main", "image": c.name}}}},
	}})
	o.SetNamespace(metav1.NamespaceSystem)
	return o
}

// standIn returns an object whose item is not in the report.
func standIn(kind schema.GroupKind, name string, content fields) *object {
	o := &object{Unstructured: unstructured.Unstructured{Object: content}, item: &checkreport.Item{Kind: kind.Kind, Name: name}}
	o.SetGroupVersionKind(kind.WithVersion("v1"))
	o.SetName(name)
	return o
}

// withCharts returns objects with the stand-ins that they lack, and a note that names the charts.
func withCharts(objects []*object) (all []*object, notes []string) {
	all = slices.Clone(objects)
	var names []string
	for _, o := range objects {
		for _, c := range o.charts {
			for _, s := range c.standIns() {
				if !slices.ContainsFunc(all, func(other *object) bool { return other.kind() == s.kind() && other.item.Name == s.item.Name }) {
					all, names = append(all, s), append(names, c.name)
				}
			}
		}
	}
	if slices.Sort(names); len(names) > 0 {
		notes = []string{"the check assumes that Flux or Argo CD installs " + strings.Join(slices.Compact(names), ", ") + ": leave out those that you will replace"}
	}
	return all, notes
}
