package manifestcheck

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"k8s.io/apiextensions-apiserver/pkg/apihelpers"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/restmapper"

	"github.com/troupe-sh/troupe/api/checkreport"
	"github.com/troupe-sh/troupe/api/kubescheme"
	"github.com/troupe-sh/troupe/api/migration"
	"github.com/troupe-sh/troupe/cluster/journal"
)

const (
	discoveryTimeout  = 2 * time.Minute // until all CRDs are served
	discoveryInterval = 20 * time.Millisecond
)

// discover updates the mapper with the kinds that the cluster serves now.
func (a *applier) discover() error {
	groups, err := restmapper.GetAPIGroupResources(a.discovery)
	if err != nil {
		return fmt.Errorf("list the API's kinds: %w", err)
	}
	a.mapper = restmapper.NewDiscoveryRESTMapper(groups)
	return nil
}

// awaitDefinitions waits until the kinds of the stored CRDs among objects are served. It rejects a CRD
// whose names conflict with those of another one.
func (a *applier) awaitDefinitions(ctx context.Context, objects []*object) error {
	pending := slices.DeleteFunc(slices.Clone(objects), func(o *object) bool { return o.kind() != crdKind || len(o.item.Errors) > 0 })
	if len(pending) == 0 {
		return nil
	}
	err := wait.PollUntilContextTimeout(ctx, discoveryInterval, discoveryTimeout, false, func(context.Context) (bool, error) {
		if err := a.discover(); err != nil {
			return false, err
		}
		pending = slices.DeleteFunc(pending, a.settled)
		return len(pending) == 0, nil
	})
	if err != nil {
		return fmt.Errorf("wait for the CRD %s: %w", pending[0].item.Name, err)
	}
	return nil
}

// settled reports whether the CRD o is served, or never will be. It records a conflict of names in o's errors.
func (a *applier) settled(o *object) bool {
	crd := journal.MustGet[*apiextensionsv1.CustomResourceDefinition](a.cluster.agent.Replica(), "", o.item.Name)
	if crd == nil {
		return true
	}
	if names := apihelpers.FindCRDCondition(crd, apiextensionsv1.NamesAccepted); names != nil && names.Status == apiextensionsv1.ConditionFalse {
		o.item.Errors = []string{"spec.names: " + names.Message + ": rename the kind, or remove one of the CRDs"}
		return true
	}
	notDiscovered := func(v apiextensionsv1.CustomResourceDefinitionVersion) bool {
		_, err := a.mapper.RESTMapping(schema.GroupKind{Group: crd.Spec.Group, Kind: crd.Spec.Names.Kind}, v.Name)
		return v.Served && err != nil
	}
	return !slices.ContainsFunc(crd.Spec.Versions, notDiscovered)
}

func hasConversionWebhook(o *object) bool {
	strategy, _, _ := unstructured.NestedString(o.Object, "spec", "conversion", "strategy")
	return o.kind() == crdKind && strategy == string(apiextensionsv1.WebhookConverter)
}

// unknownKind returns the error for a kind that the cluster does not serve.
func (a *applier) unknownKind(gvk schema.GroupVersionKind) error {
	remedy := cmp.Or(migration.Remedy(gvk.GroupKind()), "add its CRD to the input, and install the CRD and its controller first")
	// Look for the kind in another version, or in the group to which it has moved.
	groups := []string{gvk.Group}
	if gvk.Group == "extensions" || gvk.Group == "" {
		groups = append(groups, "apps", "batch", "networking.k8s.io")
	}
	for _, group := range groups {
		if served, err := a.mapper.RESTMapping(schema.GroupKind{Group: group, Kind: gvk.Kind}); err == nil {
			remedy = "convert the object to " + served.GroupVersionKind.GroupVersion().String()
			break
		}
	}
	return fmt.Errorf("no matches for kind %q in version %q: %s", gvk.Kind, gvk.GroupVersion(), remedy)
}

// addonOf names the add-on that could define a kind that the cluster does not serve. It returns "" if no further CRD
// would help, as for a misspelled built-in kind or a removed version.
func (a *applier) addonOf(kind schema.GroupKind) string {
	_, err := a.mapper.RESTMapping(kind)
	hasOtherVersion := err == nil
	isBuiltInGroup := !strings.Contains(kind.Group, ".") || kubescheme.Scheme.IsGroupRegistered(kind.Group)
	if hasOtherVersion || isBuiltInGroup {
		return ""
	}
	return migration.AddonName(kind.Group)
}

// passUnknownKind withdraws the rejection of an add-on's object. It remains a warning if the add-on came with k3s or Talos.
func (a *applier) passUnknownKind(o *object) {
	if migration.IsLeftBehind(a.cluster.migrationView(), o.kind()) {
		o.warn(o.item.Errors...)
	} else {
		o.item.Result = checkreport.Skipped
	}
	o.item.Errors = nil
}
