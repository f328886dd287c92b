package apiserver

import (
	"context"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/apis/meta/internalversion"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/apimachinery/pkg/util/managedfields"
	"k8s.io/apiserver/pkg/registry/rest"
	"k8s.io/kubernetes/pkg/apis/core"
	"k8s.io/metrics/pkg/apis/metrics"
	metricsinstall "k8s.io/metrics/pkg/apis/metrics/install"

	"github.com/troupe-sh/troupe/api/kubescheme"
	"github.com/troupe-sh/troupe/runtime/pod"
)

// metricsScheme has the kinds of metrics.k8s.io, which are computed for each request and never stored.
var metricsScheme = func() *runtime.Scheme {
	s := runtime.NewScheme()
	metricsinstall.Install(s)
	metav1.AddToGroupVersion(s, schema.GroupVersion{Version: "v1"})
	return s
}()

// metricsVersions returns the versions of metrics.k8s.io that the emulated Kubernetes version has.
func metricsVersions() []schema.GroupVersion {
	return slices.DeleteFunc(metricsScheme.PrioritizedVersionsForGroup(metrics.GroupName), func(gv schema.GroupVersion) bool {
		return !kubescheme.ServesVersion(gv)
	})
}

// installMetrics serves metrics.k8s.io like metrics-server, for the pods and nodes in core.
func (s *Server) installMetrics(d *apiDiscovery, core map[string]rest.Storage) error {
	codecs := serializer.NewCodecFactory(metricsScheme)
	pods := &metricsStorage[metrics.PodMetrics]{
		server: s, objects: core["pods"].(reader), resource: metrics.Resource("pods"), kind: "PodMetrics", singular: "pod", namespaced: true,
		new: func() runtime.Object { return &metrics.PodMetrics{} }, list: func() runtime.Object { return &metrics.PodMetricsList{} },
		node: nodeOfPod, measured: podMetrics, row: podRow,
	}
	nodes := &metricsStorage[metrics.NodeMetrics]{
		server: s, objects: core["nodes"].(reader), resource: metrics.Resource("nodes"), kind: "NodeMetrics", singular: "node",
		new: func() runtime.Object { return &metrics.NodeMetrics{} }, list: func() runtime.Object { return &metrics.NodeMetricsList{} },
		node: nameOfNode, measured: nodeMetrics, row: nodeRow,
	}
	versions := map[schema.GroupVersion]map[string]rest.Storage{}
	for _, gv := range metricsVersions() {
		versions[gv] = map[string]rest.Storage{"pods": pods, "nodes": nodes}
	}
	return s.installGroup(d, versions, metricsScheme, codecs, managedfields.NewDeducedTypeConverter()) // nothing is stored
}

// reader is the storage of pods or nodes.
type reader interface {
	rest.Getter
	rest.Lister
}

// metricsStorage serves PodMetrics or NodeMetrics. Objects without a measurement are omitted.
type metricsStorage[M any] struct {
	server     *Server
	objects    reader
	resource   schema.GroupResource
	kind       string
	singular   string
	namespaced bool
	new, list  func() runtime.Object
	node       func(runtime.Object) string                // returns the object's node
	measured   func(runtime.Object, *pod.Usage) (M, bool) // extracts the object's metrics from its node's usage
	row        func(*M) (usage corev1.ResourceList, window time.Duration)
}

// New implements [rest.Storage].
func (m *metricsStorage[M]) New() runtime.Object { return m.new() }

// NewList implements [rest.Lister].
func (m *metricsStorage[M]) NewList() runtime.Object { return m.list() }

// Destroy implements [rest.Storage].
func (m *metricsStorage[M]) Destroy() {}

// Kind implements [rest.KindProvider].
func (m *metricsStorage[M]) Kind() string { return m.kind }

// NamespaceScoped implements [rest.Scoper].
func (m *metricsStorage[M]) NamespaceScoped() bool { return m.namespaced }

// GetSingularName implements [rest.SingularNameProvider].
func (m *metricsStorage[M]) GetSingularName() string { return m.singular }

// Get implements [rest.Getter].
func (m *metricsStorage[M]) Get(ctx context.Context, name string, o *metav1.GetOptions) (runtime.Object, error) {
	object, err := m.objects.Get(ctx, name, o)
	if apierrors.IsNotFound(err) {
		return nil, apierrors.NewNotFound(m.resource, name)
	}
	if err != nil {
		return nil, err
	}
	usage, err := m.usage(ctx, m.node(object))
	if err != nil {
		return nil, err
	}
	one, ok := m.lookup(object, usage)
	if !ok {
		return nil, apierrors.NewNotFound(m.resource, name)
	}
	return any(&one).(runtime.Object), nil
}

// List implements [rest.Lister].
func (m *metricsStorage[M]) List(ctx context.Context, o *internalversion.ListOptions) (runtime.Object, error) {
	objects, err := m.objects.List(ctx, o)
	if err != nil {
		return nil, err
	}
	var nodes []string
	err = meta.EachListItem(objects, func(object runtime.Object) error {
		if node := m.node(object); node != "" {
			nodes = append(nodes, node)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	slices.Sort(nodes)
	usage, err := m.usage(ctx, slices.Compact(nodes)...)
	if err != nil {
		return nil, err
	}
	var items []M
	err = meta.EachListItem(objects, func(object runtime.Object) error {
		if one, ok := m.lookup(object, usage); ok {
			items = append(items, one)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	from, err := meta.ListAccessor(objects)
	if err != nil {
		return nil, err
	}
	page := metav1.ListMeta{ResourceVersion: from.GetResourceVersion(), Continue: from.GetContinue(), RemainingItemCount: from.GetRemainingItemCount()}
	switch items := any(items).(type) {
	case []metrics.PodMetrics:
		return &metrics.PodMetricsList{ListMeta: page, Items: items}, nil
	case []metrics.NodeMetrics:
		return &metrics.NodeMetricsList{ListMeta: page, Items: items}, nil
	}
	return nil, apierrors.NewInternalError(fmt.Errorf("list of %T", items))
}

// lookup returns the metrics of an object.
func (m *metricsStorage[M]) lookup(object runtime.Object, usage map[string]*pod.Usage) (one M, ok bool) {
	if on := usage[m.node(object)]; on != nil {
		return m.measured(object, on)
	}
	return one, false
}

func (m *metricsStorage[M]) usage(ctx context.Context, nodes ...string) (map[string]*pod.Usage, error) {
	usage, err := m.server.config.Usage(ctx, nodes)
	if err != nil {
		return nil, apierrors.NewServiceUnavailable(fmt.Sprintf("metrics for %s are unavailable: %v; try again", m.resource.Resource, err))
	}
	return usage, nil
}

// ConvertToTable implements [rest.TableConvertor], with metrics-server's columns.
func (m *metricsStorage[M]) ConvertToTable(_ context.Context, object, _ runtime.Object) (*metav1.Table, error) {
	t := &metav1.Table{ColumnDefinitions: []metav1.TableColumnDefinition{
		{Name: "Name", Type: "string", Format: "name", Description: "Name of the resource"},
		{Name: string(corev1.ResourceCPU), Type: "string", Format: "quantity"},
		{Name: string(corev1.ResourceMemory), Type: "string", Format: "quantity"},
		{Name: "Window", Type: "string", Format: "duration"},
	}}
	add := func(o runtime.Object) error {
		at, err := meta.Accessor(o)
		if err != nil {
			return err
		}
		usage, window := m.row(any(o).(*M))
		t.Rows = append(t.Rows, metav1.TableRow{
			Cells:  []any{at.GetName(), usage.Cpu().String(), usage.Memory().String(), window.String()},
			Object: runtime.RawExtension{Object: o},
		})
		return nil
	}
	if !meta.IsListType(object) {
		return t, add(object)
	}
	list, err := meta.ListAccessor(object)
	if err != nil {
		return nil, err
	}
	t.ListMeta = metav1.ListMeta{ResourceVersion: list.GetResourceVersion(), Continue: list.GetContinue(), RemainingItemCount: list.GetRemainingItemCount()}
	return t, meta.EachListItem(object, add)
}

func nodeOfPod(o runtime.Object) string { return o.(*core.Pod).Spec.NodeName }

func nameOfNode(o runtime.Object) string { return o.(*core.Node).Name }

func podMetrics(o runtime.Object, usage *pod.Usage) (m metrics.PodMetrics, ok bool) {
	p := o.(*core.Pod)
	used, ok := usage.Pods[p.UID]
	if !ok || p.Status.Phase != core.PodRunning {
		return m, false
	}
	m = metrics.PodMetrics{
		ObjectMeta: metav1.ObjectMeta{Name: p.Name, Namespace: p.Namespace, Labels: p.Labels, CreationTimestamp: metav1.Now()},
		Timestamp:  metav1.NewTime(used.At), Window: metav1.Duration{Duration: used.Window},
	}
	for _, c := range used.Containers {
		m.Containers = append(m.Containers, metrics.ContainerMetrics{Name: c.Name, Usage: quantities(c.Rates)})
	}
	return m, true
}

func nodeMetrics(o runtime.Object, usage *pod.Usage) (m metrics.NodeMetrics, ok bool) {
	n := o.(*core.Node)
	if usage.Node.Window <= 0 { // not measured yet
		return m, false
	}
	return metrics.NodeMetrics{
		ObjectMeta: metav1.ObjectMeta{Name: n.Name, Labels: n.Labels, CreationTimestamp: metav1.Now()},
		Timestamp:  metav1.NewTime(usage.Node.At), Window: metav1.Duration{Duration: usage.Node.Window},
		Usage: quantities(usage.Node),
	}, true
}

func quantities(r pod.Rates) corev1.ResourceList {
	cpu := resource.NewScaledQuantity(r.CPU, resource.Nano)
	return corev1.ResourceList{corev1.ResourceCPU: *cpu, corev1.ResourceMemory: *resource.NewQuantity(r.Memory, resource.BinarySI)}
}

func podRow(m *metrics.PodMetrics) (corev1.ResourceList, time.Duration) {
	var cpu, memory resource.Quantity
	for _, c := range m.Containers {
		cpu.Add(*c.Usage.Cpu())
		memory.Add(*c.Usage.Memory())
	}
	return corev1.ResourceList{corev1.ResourceCPU: cpu, corev1.ResourceMemory: memory}, m.Window.Duration
}

func nodeRow(m *metrics.NodeMetrics) (corev1.ResourceList, time.Duration) {
	return m.Usage, m.Window.Duration
}
