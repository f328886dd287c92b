package apiserver

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"
	utilnet "k8s.io/apimachinery/pkg/util/net"
	"k8s.io/apiserver/pkg/registry/rest"
	"k8s.io/kubernetes/pkg/apis/core"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/storage"
)

// kubeletPort is kubelet's default port, which some clients append to a node's name.
const kubeletPort = "10250"

const healthzPath = "/healthz"

// nodeProxy is the subresource nodes/proxy. It serves a node's kubelet endpoints through the
// agents' own port, so it works without the kubelet port.
type nodeProxy struct {
	store   *storage.Store
	metrics map[string]http.Handler
	relay   *Relay // to other nodes; nil in a single-node cluster
}

// New implements [rest.Storage].
func (p *nodeProxy) New() runtime.Object { return &core.NodeProxyOptions{} }

// Destroy implements [rest.Storage].
func (p *nodeProxy) Destroy() {}

// NewConnectOptions implements [rest.Connecter].
func (p *nodeProxy) NewConnectOptions() (runtime.Object, bool, string) {
	return p.New(), true, "path" // the rest of the URL goes into the option "path"
}

// ConnectMethods implements [rest.Connecter].
func (p *nodeProxy) ConnectMethods() []string { return []string{http.MethodGet} }

// Connect implements [rest.Connecter]. The id is NAME, perhaps with kubelet's port.
func (p *nodeProxy) Connect(ctx context.Context, id string, in runtime.Object, answer rest.Responder) (http.Handler, error) {
	_, name, port, ok := utilnet.SplitSchemeNamePort(id)
	invalid := apierrors.NewBadRequest(fmt.Sprintf("%q: specify only the node's name, as in nodes/NAME/proxy/metrics", id))
	if !ok {
		return nil, invalid
	}
	key := api.Key{Resource: "nodes", Name: name}
	node, err := p.store.Known(ctx, key) // from the local replica: metrics must stay available without a leader
	if apierrors.IsNotFound(err) {
		node, err = p.store.Get(ctx, key)
	}
	if err != nil {
		return nil, err
	}
	publishedPort := node.(*corev1.Node).Status.DaemonEndpoints.KubeletEndpoint.Port
	validPort := port == "" || port == kubeletPort || port == fmt.Sprint(publishedPort)
	if !validPort {
		return nil, invalid
	}
	path := "/" + strings.TrimPrefix(in.(*core.NodeProxyOptions).Path, "/")
	if which := podLists[strings.TrimSuffix(path, "/")]; which != nil {
		state, err := p.store.State(ctx)
		if err != nil {
			return nil, err
		}
		pods, err := podsOn(state, name, which)
		return http.HandlerFunc(func(http.ResponseWriter, *http.Request) { answer.Object(http.StatusOK, pods) }), err
	}
	page := p.metrics[path]
	if path == healthzPath {
		page = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "ok") })
	}
	if page == nil {
		return nil, apierrors.NewBadRequest(fmt.Sprintf("%s: the agent does not serve this kubelet endpoint; it serves %s", path, strings.Join(p.paths(), ", ")))
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if p.relay == nil || p.relay.localOrForward(w, r, name, "endpoint "+path) {
			page.ServeHTTP(w, r)
		}
	}), nil
}

// podLists are kubelet's pod lists by path, with the filter of each.
var podLists = map[string]func(*corev1.Pod) bool{
	"/pods":        func(*corev1.Pod) bool { return true },
	"/runningpods": func(p *corev1.Pod) bool { return p.Status.Phase == corev1.PodRunning },
}

// podsOn lists the pods that are bound to a node and pass the filter.
func podsOn(state *journal.State, node string, include func(*corev1.Pod) bool) (*corev1.PodList, error) {
	pods, err := journal.Index[*corev1.Pod](state, api.OnNode(node))
	if err != nil {
		return nil, err
	}
	list := &corev1.PodList{Items: []corev1.Pod{}}
	for _, pod := range pods {
		if include(pod) {
			list.Items = append(list.Items, *pod)
		}
	}
	return list, nil
}

func (p *nodeProxy) paths() []string {
	all := append(slices.Collect(maps.Keys(podLists)), healthzPath)
	all = slices.AppendSeq(all, maps.Keys(p.metrics))
	slices.Sort(all)
	return all
}
