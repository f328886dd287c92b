// Package actors declares every actor of an agent: three trees, each one value.
//
// The folders say where an actor runs: control on the leader, node on every
// machine, between on every machine of a cluster, where the tree is called
// "cluster". A folder has the name that "troupe actors" prints. All actors are made
// of the tools in kit.
package actors

import (
	"strings"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/between/gate"
	"github.com/troupe-sh/troupe/actors/between/link"
	"github.com/troupe-sh/troupe/actors/control/accounts"
	"github.com/troupe-sh/troupe/actors/control/aggregation"
	"github.com/troupe-sh/troupe/actors/control/apiservice"
	"github.com/troupe-sh/troupe/actors/control/clusterroles"
	"github.com/troupe-sh/troupe/actors/control/deployments"
	"github.com/troupe-sh/troupe/actors/control/garbage"
	"github.com/troupe-sh/troupe/actors/control/guests"
	"github.com/troupe-sh/troupe/actors/control/initial"
	"github.com/troupe-sh/troupe/actors/control/liveness"
	"github.com/troupe-sh/troupe/actors/control/namespaces"
	"github.com/troupe-sh/troupe/actors/control/nodes"
	"github.com/troupe-sh/troupe/actors/control/persistentvolumes"
	"github.com/troupe-sh/troupe/actors/control/pods"
	"github.com/troupe-sh/troupe/actors/control/registry"
	"github.com/troupe-sh/troupe/actors/control/replicasets"
	"github.com/troupe-sh/troupe/actors/control/replicationcontrollers"
	"github.com/troupe-sh/troupe/actors/control/scheduler"
	"github.com/troupe-sh/troupe/actors/control/servers"
	"github.com/troupe-sh/troupe/actors/control/services"
	"github.com/troupe-sh/troupe/actors/kit/family"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/actors/node/containerworker"
	"github.com/troupe-sh/troupe/actors/node/eviction"
	"github.com/troupe-sh/troupe/actors/node/firewall"
	"github.com/troupe-sh/troupe/actors/node/heartbeat"
	"github.com/troupe-sh/troupe/actors/node/history"
	"github.com/troupe-sh/troupe/actors/node/images"
	"github.com/troupe-sh/troupe/actors/node/machine"
	nodepods "github.com/troupe-sh/troupe/actors/node/pods"
	"github.com/troupe-sh/troupe/actors/node/podworker"
	"github.com/troupe-sh/troupe/actors/node/policies"
	"github.com/troupe-sh/troupe/actors/node/probe"
	"github.com/troupe-sh/troupe/actors/node/proxy"
	"github.com/troupe-sh/troupe/actors/node/resolver"
	"github.com/troupe-sh/troupe/actors/node/routes"
	"github.com/troupe-sh/troupe/actors/node/snapshots"
	"github.com/troupe-sh/troupe/actors/node/usage"
	"github.com/troupe-sh/troupe/actors/node/volumes"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

var (
	few  = supervise.Budget{Restarts: 5, Within: time.Minute}
	many = supervise.Budget{Restarts: 5, Within: 10 * time.Minute} // of each child of a family
)

// Control is the tree that decides. It runs on the journal's leader; the
// registry comes first, since all that stand behind it write through it.
func Control(d ControlDeps) supervise.Node {
	hub := d.Journal.Hub()
	shell := d.shell()
	controllers := []supervise.Node{
		supervise.Leaf("initial", "makes what every cluster has: namespaces, default roles, priority classes", reconcile.New(shell, initial.New(hub, d.Services.Prefix), "namespaces")),
		supervise.Leaf("apiservice", "the service by which pods find the API", reconcile.New(shell, apiservice.New(hub, d.Services, d.API), apiservice.Resources...)),
		supervise.Leaf("scheduler", "places pending pods", reconcile.New(shell, scheduler.New(hub, d.Node), scheduler.Resources...)),
		supervise.Leaf("liveness", "which machines are alive", liveness.New(d.liveness())),
		d.family("nodes", "taints by condition", nil, nil, func(key api.Key) actor.Producer {
			return reconcile.New(shell, nodes.New(hub, key))
		}),
		d.familyOf(family.Config{
			Resource: "pods", Why: "a pod's life, start to end", Also: []string{"nodes"}, Route: pods.Route(hub), Dormancy: pods.Dormancy(hub, d.Patience, d.Awake),
			Child: func(key api.Key) actor.Producer { return reconcile.New(shell, pods.New(hub, key, d.Patience)) },
		}),
		d.family("replicationcontrollers", "keeps N pods", []string{"pods"}, replicationcontrollers.Route(hub), func(key api.Key) actor.Producer {
			return reconcile.New(shell, replicationcontrollers.New(hub, key))
		}),
		d.family("services", "selector to endpoints", services.Also(), services.Route(hub), func(key api.Key) actor.Producer {
			return reconcile.New(shell, services.New(hub, key, d.Domain, d.Ranges()))
		}),
		d.family("replicasets.apps", "keeps N pods", []string{"pods"}, replicasets.Route(hub), func(key api.Key) actor.Producer {
			return reconcile.New(shell, replicasets.New(hub, key))
		}),
		d.family("deployments.apps", "rolls its pods from one template to the next", deployments.Also(), deployments.Route(hub), func(key api.Key) actor.Producer {
			return reconcile.New(shell, deployments.New(hub, key))
		}),
		d.family("namespaces", "empties it, then lets it go", []string{journal.Everything}, namespaces.Route(hub), func(key api.Key) actor.Producer {
			return reconcile.New(shell, namespaces.New(hub, key))
		}),
		supervise.Leaf("garbage", "owner gone, children gone", reconcile.New(shell, garbage.New(hub), journal.Everything)),
	}
	if d.Servers != nil {
		controllers = append(controllers, supervise.Leaf("servers", "the journal's servers", servers.New(servers.Config{
			Hub: hub, Port: d.Servers, Kernel: d.Kernel, Log: d.Log,
		})))
	}
	if d.Disks != nil {
		controllers = append(controllers,
			supervise.Leaf("storageclass", "the class of claims that name none", reconcile.New(shell, persistentvolumes.NewClass(hub))),
			d.family(api.Claims, "has its disk made", []string{api.StorageClasses}, persistentvolumes.RouteClaims(hub), func(key api.Key) actor.Producer {
				return reconcile.New(shell, persistentvolumes.NewClaim(hub, key, d.Disks))
			}),
			d.family(api.Volumes, "grows, copies, backs up, moves and removes its data", []string{api.Claims, "nodes", "pods"}, persistentvolumes.Route(hub), func(key api.Key) actor.Producer {
				return reconcile.New(shell, persistentvolumes.New(hub, key, d.Disks))
			}))
	}
	if d.StateBackups.Interval > 0 {
		controllers = append(controllers, supervise.Leaf("statebackup", "backs up the cluster state to a repository",
			reconcile.New(shell, persistentvolumes.NewStateBackup(hub, d.Node, d.StateBackups, d.Disks), api.Secrets)))
	}
	if len(d.Guests) > 0 { // with Kubernetes' API whole
		controllers = append(controllers,
			supervise.Leaf("accounts", "each namespace's own service account, and the API's certificate", reconcile.New(shell, accounts.New(hub, d.CA), accounts.Resources...)),
			supervise.Leaf("clusterroles", "roles put together out of others", reconcile.New(shell, clusterroles.New(hub), clusterroles.Resource)),
			supervise.Leaf("aggregation", "which versions of the API are served here, and what extension servers trust", reconcile.New(shell, aggregation.New(hub, d.Signer), aggregation.Resources...)))
		controllers = append(controllers, supervise.Family("guests", "Kubernetes' own controllers, while there is something for them", many, guests.New(d.guests())))
	}
	return control(d, supervise.Group("controllers", supervise.OneForOne, few, controllers...))
}

// Registry is a control tree that decides nothing: what is written is stored.
func Registry(d ControlDeps) supervise.Node { return control(d) }

func control(d ControlDeps, more ...supervise.Node) supervise.Node {
	orders := supervise.Leaf("registry", "orders all writes", registry.New(d.registry()))
	return supervise.Group("control", supervise.RestForOne, few, append([]supervise.Node{orders}, more...)...)
}

// Machine is the tree that does: it drives this machine.
func Machine(d MachineDeps) supervise.Node {
	children := []supervise.Node{
		supervise.Leaf("images", "pulls what containers need", images.New(d.images())),
		supervise.Leaf("volumes", "what pods mount", volumes.New(volumes.Config{Kernel: d.Kernel, Port: d.Volumes})),
		supervise.Leaf("heartbeat", "tells the leader that this machine is alive", heartbeat.New(d.heartbeat())),
		supervise.Leaf("routes", "to the pods of other machines", routes.New(d.routes())),
		supervise.Leaf("firewall", "room for pods in the machine's own firewalls", firewall.New(d.firewall())),
		supervise.Leaf("machine", "the Node object: what this machine is and how it fares", machine.New(d.machine())),
		supervise.Leaf("eviction", "makes room before memory, disk or process ids run out", eviction.New(d.eviction())),
		supervise.Leaf("usage", "what this machine and its pods use", usage.New(usage.Config{Kernel: d.Kernel, Log: d.Log, Runtime: d.Runtime, Host: d.Host})),
		supervise.Leaf("resolver", "the names of services and their endpoints", resolver.New(d.resolver())),
		supervise.Leaf("policies", "who may connect to this machine's pods, and they to whom", policies.New(d.policies())),
		supervise.Family("proxy", "the table by which this machine forwards to services", many, proxy.New(d.proxy())),
		supervise.Family("pods", "a worker for each pod bound here", many, nodepods.New(d.workers(podworker.New(d.podWorker(containerworker.New(d.containerWorker()), probe.New(d.probe())))))),
	}
	if d.History != nil {
		children = append(children, supervise.Leaf("history", "what changed, and who asked for it; on servers", history.New(d.history())))
	}
	if d.Snapshots != nil {
		children = append(children, supervise.Leaf("snapshots", "saves the cluster state to disk on a schedule; on servers", snapshots.New(d.snapshots())))
	}
	return supervise.Group("node", supervise.OneForOne, few, children...)
}

// Between is the tree that speaks with other machines. One alone has none.
func Between(d BetweenDeps) supervise.Node {
	return supervise.Group("cluster", supervise.OneForOne, few,
		supervise.Leaf("link", "commands from here to the leader", link.New(d.link())),
		supervise.Leaf("gate", "what other machines ask of this one", gate.New(d.gate())),
	)
}

func (d ControlDeps) family(resource, why string, also []string, route family.Route, child func(api.Key) actor.Producer) supervise.Node {
	return d.familyOf(family.Config{Resource: resource, Why: why, Also: also, Route: route, Child: child})
}

func (d ControlDeps) familyOf(c family.Config) supervise.Node {
	c.Deps = d.shell()
	name, _, _ := strings.Cut(c.Resource, ".") // without its group
	return supervise.Family(name, "an actor for each: "+c.Why, many, family.New(c))
}
