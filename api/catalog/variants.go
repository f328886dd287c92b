package catalog

// Variant distinguishes the causes that share a code. Agents exchange variants, so their values must not change.
type Variant string

// The variants that keep their code's next step.
const (
	Unconfirmed       Variant = "Unconfirmed"       // no failure was measured, so any code is only a suspicion
	PreviousRunActive Variant = "PreviousRunActive" // a CronJob skips a run by its concurrencyPolicy, which is only a suspicion
	Unwritable        Variant = "Unwritable"        // a fault makes writes to the related PVC fail
	DNSServer         Variant = "DNSServer"         // the failed host service is cluster DNS
)

var variantSteps = map[Variant]string{}

// variant declares a variant whose next step, even if empty, replaces that of its code.
func variant(v Variant, nextStep string) Variant {
	variantSteps[v] = nextStep
	return v
}

// Explained marks a reason whose text includes the remedy.
var Explained = variant("Explained", "")

// Why a pod fits no node.
var (
	Insufficient     = variant("Insufficient", "Lower the pod's request to what is free, lower the requests of other pods, or add a node. Requests count, not usage.")
	TooLarge         = variant("TooLarge", "Lower the pod's request and check its unit, or add a node that has that much. A limit without a request also sets the request.")
	PodLimit         = variant("PodLimit", "An administrator must raise the node's maxPods, or add a node.")
	Cordoned         = variant("Cordoned", `An administrator must end the node's maintenance with "troupe uncordon NODE".`)
	Tainted          = variant("Tainted", "Add a toleration for the taint to the pod, or have an administrator remove the taint.")
	NodesUnavailable = variant("NodesUnavailable", `An administrator must repair the nodes that could run the pod; "troupe why -A" shows their problems.`)
	AwaitsCloud      = variant("AwaitsCloud", installCloudController)
	SelectorMismatch = variant("SelectorMismatch", `Compare the pod's nodeSelector and node affinity with "troupe get nodes --show-labels".`)
	HostPortInUse    = variant("HostPortInUse", "Each node can give a host port to only one pod: choose another hostPort, or use a LoadBalancer Service instead.")
	AntiAffinity     = variant("AntiAffinity", "Make the anti-affinity preferred instead of required, run fewer replicas, or add a node.")
	PodAffinity      = variant("PodAffinity", "Start the pod that the affinity selects, or correct its labelSelector and topologyKey.")
	TopologySpread   = variant("TopologySpread", "Set whenUnsatisfiable to ScheduleAnyway, or provide nodes with the topologyKey label in each domain.")
	ClaimInUse       = variant("ClaimInUse", "Stop the other pod that uses the PVC, or give each pod its own PVC with a StatefulSet.")
	NoStorage        = variant("NoStorage", "Re-create the PVC with a smaller request, or free disk space on a node.")
	NoDeviceClass    = variant("NoDeviceClass", `Correct the claim's deviceClassName, or have an administrator install the DRA driver. "troupe get deviceclasses" lists the classes.`)
	NoDevice         = variant("NoDevice", `An administrator must check that the DRA driver runs, and compare the claim's count and selectors with "troupe get resourceslices -o yaml".`)
	DeviceInUse      = variant("DeviceInUse", `Stop a pod that holds such a device, or let the pods share one ResourceClaim. "troupe get resourceclaims" lists the claims.`)
	DeviceTainted    = variant("DeviceTainted", `Add a toleration to the claim's request, or have an administrator find the taint with "troupe get devicetaintrules,resourceslices -o yaml".`)
	DeviceElsewhere  = variant("DeviceElsewhere", "Let the pod run on the node of the claim's other pods, or give it its own claim with a ResourceClaimTemplate.")
	VolumeElsewhere  = variant("VolumeElsewhere", `Let the pod run on its volume's node, or have an administrator move the data with "troupe volume move {related} -n {namespace} --to NODE".`)
)

// Why a container gets no image.
var (
	ImageNotFound       = variant("ImageNotFound", "Correct the image's name and tag, or push it for the node's architecture.")
	PullDenied          = variant("PullDenied", `Check the repository's name. If it is private, imagePullSecrets must list a Secret of the namespace {namespace} with valid credentials for that registry: see "troupe create secret docker-registry --help".`)
	RegistryUnreachable = variant("RegistryUnreachable", "Check the registry's host name in the image. If it is correct, check the registry's status and rate limit, and the node's DNS, proxy and trusted CAs.")
	ProviderFailed      = variant("ProviderFailed", "An administrator must check the credential provider plugin on the pod's node, and that node's permissions in the cloud.")
	NeverPull           = variant("NeverPull", `Set imagePullPolicy to IfNotPresent, or have an administrator load the image on a server with "troupe image load FILE".`)
	InvalidImageName    = variant("InvalidImageName", "Write the image as [REGISTRY/]NAME[:TAG], with a lowercase name and without a URL scheme or placeholders.")
)

// Why a pod cannot be set up.
var (
	MissingObject = variant("MissingObject", "Create {related} in the namespace {namespace}, or correct the name in the pod template. The pod then starts by itself.")
	DeletedClaim  = variant("DeletedClaim", `Recover the PVC with "troupe volume undelete -n {namespace} {related}". The pod then starts by itself.`)
	MissingKey    = variant("MissingKey", "Add the key to {related}, correct its name in the pod template, or mark the reference as optional.")
	RunsAsRoot    = variant("RunsAsRoot", "Set securityContext.runAsUser to a numeric ID other than 0. If the image needs root, remove runAsNonRoot.")
	BadAnnotation = variant("BadAnnotation", "Correct the annotation in the pod or its template and re-create the pod, unless the error asks for an administrator.")
	Reserved      = variant("Reserved", "Request another host port or address in the pod or its template, and re-create the pod.")
	PluginFailed  = variant("PluginFailed", "Check what the pod's annotations request from the network that the error names. If that is correct, an administrator must check the network's CNI configuration and plugins.")
	NoPodNetwork  = variant("NoPodNetwork", repairCNI)
)

// KeepsTrying marks a forbidden API request that a pod has repeated for a minute.
var KeepsTrying = variant("KeepsTrying", `Check that the pod's serviceAccountName is the intended one, and compare it with the subjects in "troupe get rolebindings -n {namespace} -o wide".`)

// How a probe fails.
var (
	ProbeRejected    = variant("ProbeRejected", "Point the probe at a path that exists and needs no login. If the app checks host names, set the Host header in httpHeaders.")
	ProbeServerError = variant("ProbeServerError", `The app reports that it is unhealthy: find out why with "troupe logs {target}".`)
	ProbeRefused     = variant("ProbeRefused", "If the app has finished starting, make the probe's port agree with the app's, and make the app listen on 0.0.0.0.")
	ProbeTimedOut    = variant("ProbeTimedOut", "Find what keeps the app from responding. If it is only busy, raise the probe's timeoutSeconds.")
)

// Why a container, pod or Job has stopped.
var (
	OutOfMemory      = variant("OutOfMemory", "Raise the container's memory limit, or lower the app's heap size, cache or number of processes. Without a limit, free memory on the node.")
	StartError       = variant("StartError", "") // there is no log to read
	ExitedCleanly    = variant("ExitedCleanly", "Run the server in the foreground. For a command that is meant to finish, use a Job.")
	HookFailed       = variant("HookFailed", "Correct the postStart hook. It starts together with the app, so it must retry if it connects to the app.")
	LivenessFailed   = variant("LivenessFailed", `If the app works, correct the liveness probe, or raise its timeoutSeconds and failureThreshold. Otherwise read "troupe logs {target} --previous".`)
	StartupFailed    = variant("StartupFailed", "If the app was still starting, raise the startup probe's failureThreshold. Otherwise correct what the probe checks.")
	Evicted          = variant("Evicted", "Raise the limit or request for the resource that caused the eviction, or make the app use less of it.")
	DeadlineExceeded = variant("DeadlineExceeded", "Raise the Job's activeDeadlineSeconds, or find why its pods did not finish in that time.")
)
