// Package actors declares the supervision trees [Control], [Node] and [Cluster]. The
// optional features add their actors in agent/builtin, and agent/lifecycle runs the host tree.
//
// The directories below it show where an actor runs: control on the leader, node on
// every node, and between on every node of a multi-node cluster, where the tree is
// named "cluster". A directory has the name that "troupe actors" prints. The
// directory kit holds the building blocks that all actors share.
package actors

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/between/gate"
	"github.com/troupe-sh/troupe/actors/between/link"
	"github.com/troupe-sh/troupe/actors/control/accounts"
	"github.com/troupe-sh/troupe/actors/control/aggregation"
	"github.com/troupe-sh/troupe/actors/control/apiservice"
	"github.com/troupe-sh/troupe/actors/control/backupmaintenance"
	"github.com/troupe-sh/troupe/actors/control/clusterroles"
	"github.com/troupe-sh/troupe/actors/control/deployments"
	"github.com/troupe-sh/troupe/actors/control/dnsservice"
	"github.com/troupe-sh/troupe/actors/control/garbage"
	"github.com/troupe-sh/troupe/actors/control/guests"
	"github.com/troupe-sh/troupe/actors/control/initial"
	"github.com/troupe-sh/troupe/actors/control/liveness"
	"github.com/troupe-sh/troupe/actors/control/namespaces"
	"github.com/troupe-sh/troupe/actors/control/nodeleases"
	"github.com/troupe-sh/troupe/actors/control/nodes"
	"github.com/troupe-sh/troupe/actors/control/persistentvolumes"
	"github.com/troupe-sh/troupe/actors/control/pods"
	"github.com/troupe-sh/troupe/actors/control/registry"
	"github.com/troupe-sh/troupe/actors/control/replicasets"
	"github.com/troupe-sh/troupe/actors/control/replicationcontrollers"
	"github.com/troupe-sh/troupe/actors/control/rollouts"
	"github.com/troupe-sh/troupe/actors/control/scheduler"
	"github.com/troupe-sh/troupe/actors/control/servers"
	"github.com/troupe-sh/troupe/actors/control/services"
	"github.com/troupe-sh/troupe/actors/control/terminatedpods"
	"github.com/troupe-sh/troupe/actors/control/trustbundle"
	"github.com/troupe-sh/troupe/actors/kit/family"
	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/actors/node/clock"
	"github.com/troupe-sh/troupe/actors/node/containerworker"
	"github.com/troupe-sh/troupe/actors/node/eviction"
	"github.com/troupe-sh/troupe/actors/node/firewall"
	"github.com/troupe-sh/troupe/actors/node/heartbeat"
	"github.com/troupe-sh/troupe/actors/node/history"
	"github.com/troupe-sh/troupe/actors/node/images"
	"github.com/troupe-sh/troupe/actors/node/machine"
	"github.com/troupe-sh/troupe/actors/node/overdue"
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

// groupBudget is the restart limit of the supervisors with a fixed set of children.
var groupBudget = supervise.Budget{Restarts: 5, Within: time.Minute}

// FamilyBudget is the restart limit of each child of a family, which is a supervisor with one child per object.
var FamilyBudget = supervise.Budget{Restarts: 5, Within: 10 * time.Minute}

// Control is the control plane's tree, which runs on the Raft leader. The registry
// starts first, because all other actors write through it.
func Control(d ControlDeps, features ...supervise.Node) supervise.Node {
	hub := d.Journal.Hub()
	shell := d.Reconciler() // the dependencies of the reconcile loop around each controller
	forecast := scheduler.NewForecast(hub)
	controllers := []supervise.Node{
		supervise.Leaf("initial", "creates the default namespaces, RBAC roles and PriorityClasses", reconcile.New(shell, initial.New(hub, d.Services.Prefix, d.Services.Prefix6), "namespaces")),
		supervise.Leaf("apiservice", "maintains the kubernetes Service, through which pods reach the API", reconcile.New(shell, apiservice.New(hub, d.Services, d.API), apiservice.Resources...)),
		supervise.Leaf("scheduler", "assigns pending pods to nodes", reconcile.New(shell, scheduler.New(hub, d.Node), scheduler.Resources...)),
		supervise.Leaf("rebalancer", "moves pods to less loaded nodes, and tries failing pods on other nodes", d.rebalancer()),
		supervise.Leaf("liveness", "tracks heartbeats and marks unreachable nodes", liveness.New(d.livenessConfig())),
		d.Family("nodes", "sets taints from node conditions", nil, nil, func(key api.Key) actor.Producer {
			return reconcile.New(shell, nodes.New(hub, key, d.Patience))
		}),
		d.familyOf(family.Config{
			Resource: "pods", Why: "evicts and garbage-collects pods", Also: []string{"nodes"}, Route: pods.Route(hub, forecast), Dormancy: pods.Dormancy(hub, d.Patience, forecast, d.Awake),
			Child: func(key api.Key) actor.Producer {
				return reconcile.New(shell, pods.New(hub, key, d.Patience, forecast))
			},
		}),
		supervise.Leaf("terminatedpods", "limits the number of terminated pods", reconcile.New(shell, terminatedpods.New(hub, cmp.Or(d.MaxTerminatedPods, terminatedpods.Threshold)), "pods")),
		d.Family("replicationcontrollers", "maintains the desired number of pods", []string{"pods"}, replicationcontrollers.Route(hub), func(key api.Key) actor.Producer {
			return reconcile.New(shell, replicationcontrollers.New(hub, key))
		}),
		d.familyOf(family.Config{
			Resource: "services", Why: "maintains Endpoints, EndpointSlices and load balancer status", Also: services.Also(), Route: services.Route(hub),
			Child: func(key api.Key) actor.Producer {
				return reconcile.New(shell, services.New(hub, key, services.Config{Domain: d.Domain, Ranges: d.Ranges(), NoLoadBalancer: d.NoLoadBalancer}))
			},
			Fallback: func(key api.Key) actor.Producer { return reconcile.New(shell, services.NewFallback(hub, key)) },
		}),
		d.Family("replicasets.apps", "maintains the desired number of pods", []string{"pods"}, replicasets.Route(hub), func(key api.Key) actor.Producer {
			return reconcile.New(shell, replicasets.New(hub, key))
		}),
		d.Family("deployments.apps", "rolls out pod template changes", deployments.Also(), deployments.Route(hub), func(key api.Key) actor.Producer {
			return reconcile.New(shell, deployments.New(hub, key))
		}),
		supervise.Family("rollouts", "one actor per workload that opts in: rolls back failed rollouts, restarts on configuration changes", FamilyBudget, rollouts.New(shell, d.Logs)),
		d.Family("namespaces", "deletes the contents of a terminating namespace", []string{journal.Everything}, namespaces.Route(hub), func(key api.Key) actor.Producer {
			return reconcile.New(shell, namespaces.New(hub, key))
		}),
		supervise.Leaf("garbage", "deletes expired events and objects whose owners are gone", reconcile.New(shell, garbage.New(hub), journal.Everything)),
	}
	if d.NodeLeases {
		controllers = append(controllers, supervise.Leaf("nodeleases", "creates each node's Lease", reconcile.New(shell, nodeleases.New(hub), nodeleases.Resources...)))
	}
	if d.Servers != nil {
		controllers = append(controllers, supervise.Leaf("servers", "keeps Raft membership in sync with the server nodes", servers.New(servers.Config{
			Hub: hub, Port: d.Servers, Kernel: d.Kernel, Log: d.Log,
		})))
	}
	if c := d.BackupMaintenance; c != nil {
		d.Disks = c.LockBackups(hub, d.Disks)
		controllers = append(controllers, supervise.Leaf("backupmaintenance", "frees the space of expired backups",
			reconcile.New(shell, backupmaintenance.New(hub, d.Node, *c), api.Secrets, api.Volumes)))
	}
	if d.Disks != nil {
		controllers = append(controllers,
			supervise.Leaf("storageclass", "creates the default StorageClass", reconcile.New(shell, persistentvolumes.NewClass(hub))),
			d.Family(api.Claims, "provisions a local volume", []string{api.StorageClasses}, persistentvolumes.RouteClaims(hub), func(key api.Key) actor.Producer {
				return reconcile.New(shell, persistentvolumes.NewClaim(hub, key, d.Disks))
			}),
			d.Family(api.Volumes, "expands, copies, backs up, moves and deletes a local volume", []string{api.Claims, "nodes", "pods", api.Secrets}, persistentvolumes.Route(hub), func(key api.Key) actor.Producer {
				return reconcile.New(shell, persistentvolumes.New(hub, key, persistentvolumes.Config{
					Disks: d.Disks, FetchImages: d.FetchImages, Detection: d.Patience.Filled().Silence, StateBackups: d.StateBackups,
				}))
			}))
	}
	if d.StateBackups.Interval > 0 {
		controllers = append(controllers, supervise.Leaf("statebackup", "backs up the cluster state to a repository",
			reconcile.New(shell, persistentvolumes.NewStateBackup(hub, d.Node, d.StateBackups, d.Disks), api.Secrets)))
	}
	if len(d.Guests) > 0 { // the full Kubernetes API is served
		controllers = append(controllers,
			supervise.Leaf("accounts", "creates each namespace's default ServiceAccount and CA ConfigMap", reconcile.New(shell, accounts.New(hub, d.CA), accounts.Resources...)),
			supervise.Leaf("trustbundle", "publishes the API server's CA as a ClusterTrustBundle", reconcile.New(shell, trustbundle.New(hub, d.CA), trustbundle.Resources...)),
			supervise.Leaf("dnsservice", "maintains the kube-dns Service", reconcile.New(shell, dnsservice.New(hub, d.Services.DNS()), dnsservice.Resources...)),
			supervise.Leaf("clusterroles", "aggregates ClusterRoles", reconcile.New(shell, clusterroles.New(hub), clusterroles.Resource)),
			supervise.Leaf("aggregation", "maintains local APIServices and the authentication ConfigMap for extension API servers", reconcile.New(shell, aggregation.New(hub, d.Signer), aggregation.Resources...)))
		controllers = append(controllers, supervise.Family("guests", "runs embedded Kubernetes controllers on demand", FamilyBudget, guests.New(d.guestsConfig())))
	}
	return control(d, supervise.Group("controllers", supervise.OneForOne, groupBudget, append(controllers, features...)...))
}

// Registry is a control tree without controllers: it only stores writes.
func Registry(d ControlDeps, _ ...supervise.Node) supervise.Node { return control(d) }

func control(d ControlDeps, more ...supervise.Node) supervise.Node {
	registryActor := supervise.Leaf("registry", "orders all writes", registry.New(d.registryConfig()))
	return supervise.Group("control", supervise.RestForOne, groupBudget, append([]supervise.Node{registryActor}, more...)...)
}

// Node is the node tree, which runs this node's pods, volumes and network.
func Node(d NodeDeps, features ...supervise.Node) supervise.Node {
	containerWorker := containerworker.New(d.containerWorkerConfig())
	prober := probe.New(d.probeConfig())
	podWorker := podworker.New(d.podWorkerConfig(containerWorker, prober))
	children := []supervise.Node{
		supervise.Leaf("images", "pulls and garbage-collects images", images.New(d.imagesConfig())),
		supervise.Leaf("volumes", "mounts and unmounts pod volumes", volumes.New(volumes.Config{Kernel: d.Kernel, Port: d.Volumes, External: d.External})),
		supervise.Leaf("heartbeat", "sends this node's heartbeats to the leader", heartbeat.New(d.heartbeatConfig())),
		supervise.Leaf("routes", "maintains routes to pods on other nodes", routes.New(d.routesConfig())),
		supervise.Leaf("firewall", "adds allow rules for pod traffic to the host's firewalls", firewall.New(d.firewallConfig())),
		supervise.Leaf("machine", "registers the Node object and reports its status", machine.New(d.machineConfig())),
		supervise.Leaf("eviction", "evicts pods under memory, disk or PID pressure", eviction.New(d.evictionConfig())),
		supervise.Leaf("usage", "measures the resource usage of the node and its pods", usage.New(usage.Config{Kernel: d.Kernel, Log: d.Log, Runtime: d.Runtime, Host: d.Host})),
		supervise.Leaf("overdue", "reports background calls that pass their deadlines", overdue.New(overdue.Config{
			Kernel: d.Kernel, Log: d.Log, Node: d.Node, Hub: d.Hub, Registry: d.Registry,
		})),
		supervise.Leaf("resolver", "maintains the cluster DNS records", resolver.New(d.resolverConfig())),
		supervise.Leaf("policies", "enforces NetworkPolicies", policies.New(d.policiesConfig())),
		supervise.Family("proxy", "maintains the nftables rules for Services", FamilyBudget, proxy.New(d.proxyConfig())),
		supervise.Family("pods", "runs a pod worker for each pod on this node", FamilyBudget, nodepods.New(d.podsConfig(podWorker))),
	}
	children = slices.Insert(children, len(children)-1, features...) // before the pods, whose workers call the hooks
	if d.History != nil {
		children = append(children, supervise.Leaf("history", "records the change history; on servers", history.New(d.historyConfig())))
	}
	if d.Clocks != nil {
		children = append(children, supervise.Leaf("clock", "reports clock skew between nodes", clock.New(clock.Config{Kernel: d.Kernel, Log: d.Log, Node: d.Node, Peers: d.Clocks})))
	}
	if d.Snapshots != nil {
		children = append(children, supervise.Leaf("snapshots", "saves the cluster state to disk on a schedule; on servers", snapshots.New(d.snapshotsConfig())))
	}
	return supervise.Group("node", supervise.OneForOne, groupBudget, children...)
}

// Cluster is the tree that exchanges commands with other nodes. A single-node
// cluster does not run it.
func Cluster(d ClusterDeps) supervise.Node {
	return supervise.Group("cluster", supervise.OneForOne, groupBudget,
		supervise.Leaf("link", "forwards commands to the leader", link.New(d.linkConfig())),
		supervise.Leaf("gate", "receives requests from other nodes", gate.New(d.gateConfig())),
	)
}

// Family declares one actor per object of a resource. route maps a change of the resources in also to the objects that it affects.
// why describes the actors' job in "troupe actors".
func (d ControlDeps) Family(resource, why string, also []string, route family.Route, child func(api.Key) actor.Producer) supervise.Node {
	return d.familyOf(family.Config{Resource: resource, Why: why, Also: also, Route: route, Child: child})
}

func (d ControlDeps) familyOf(c family.Config) supervise.Node {
	c.Deps = d.Reconciler()
	name, _, _ := strings.Cut(c.Resource, ".") // without its group
	return supervise.Family(name, "one actor per object: "+c.Why, FamilyBudget, family.New(c))
}
