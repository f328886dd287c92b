package api

//lint:file-ignore SA1019 Endpoints are deprecated, but Kubernetes clients still use them

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/troupe-sh/troupe/api/clusternet"
)

// verdict is what Troupe does with a field of a spec.
type verdict uint8

const (
	acts    verdict = iota // implemented, or the field has no effect of its own
	ignores                // accepted with a warning that the field has no effect
	refuses                // rejected, because the object would misbehave without the field
)

// rule is the verdict on a field and all below it.
type rule struct {
	verdict        verdict
	advice         string   // what to do instead, or what happens instead
	harmlessValues []string // values that are equivalent to omitting the field
}

const (
	noVolume = "use a persistentVolumeClaim with the default StorageClass or this storage system's CSI driver"
	alpha    = "it is an alpha field, which Kubernetes drops too"
	onlyIPv4 = "endpoint addresses must be IPv4, because the cluster has no IPv6 ranges"
)

// rules has a verdict for every spec field, by path. A field without a rule must have rules for all its subfields.
// A test enforces this, so that a field from a new Kubernetes release is never ignored silently.
var rules = map[string]rule{
	"Deployment.minReadySeconds":         {verdict: acts},
	"Deployment.paused":                  {verdict: acts},
	"Deployment.progressDeadlineSeconds": {verdict: acts},
	"Deployment.replicas":                {verdict: acts},
	"Deployment.revisionHistoryLimit":    {verdict: acts},
	"Deployment.selector":                {verdict: acts},
	"Deployment.strategy":                {verdict: acts},
	"Deployment.template.metadata":       {verdict: acts},

	"Namespace.finalizers": {verdict: acts},

	"Node.configSource":        {ignores, "configure a node with its agent's flags or configuration file", nil},
	"Node.externalID":          {ignores, "use providerID", nil},
	"Node.podCIDR":             {verdict: acts},
	"Node.podCIDRs":            {verdict: acts},
	"Node.podPreemptionPolicy": {ignores, alpha, nil},
	"Node.providerID":          {verdict: acts},
	"Node.taints":              {verdict: acts},
	"Node.unschedulable":       {verdict: acts},

	"ReplicaSet.minReadySeconds":   {verdict: acts},
	"ReplicaSet.replicas":          {verdict: acts},
	"ReplicaSet.selector":          {verdict: acts},
	"ReplicaSet.template.metadata": {verdict: acts},

	"ReplicationController.minReadySeconds":   {verdict: acts},
	"ReplicationController.replicas":          {verdict: acts},
	"ReplicationController.selector":          {verdict: acts},
	"ReplicationController.template.metadata": {verdict: acts},

	"Service.allocateLoadBalancerNodePorts": {verdict: acts},
	"Service.clusterIP":                     {verdict: acts},
	"Service.clusterIPs":                    {verdict: acts},
	"Service.externalIPs":                   {verdict: acts},
	"Service.externalName":                  {verdict: acts},
	"Service.externalTrafficPolicy":         {verdict: acts},
	"Service.healthCheckNodePort":           {verdict: acts},
	"Service.internalTrafficPolicy":         {verdict: acts},
	"Service.ipFamilies":                    {verdict: acts}, // Kubernetes' own rules refuse IPv6 where there is none
	"Service.ipFamilyPolicy":                {verdict: acts}, // the same
	"Service.loadBalancerClass":             {verdict: acts}, // the class's controller assigns the address
	"Service.loadBalancerIP":                {ignores, "without --address-pool, a LoadBalancer Service gets the nodes' addresses; set a pool that includes this address, or use externalIPs", nil},
	"Service.loadBalancerSourceRanges":      {verdict: acts},
	"Service.ports[].appProtocol":           {verdict: acts}, // for consumers of EndpointSlices
	"Service.ports[].name":                  {verdict: acts},
	"Service.ports[].nodePort":              {verdict: acts},
	"Service.ports[].port":                  {verdict: acts},
	"Service.ports[].protocol":              {verdict: acts},
	"Service.ports[].targetPort":            {verdict: acts},
	"Service.publishNotReadyAddresses":      {verdict: acts},
	"Service.selector":                      {verdict: acts},
	"Service.sessionAffinity":               {verdict: acts},
	"Service.sessionAffinityConfig":         {verdict: acts},
	"Service.trafficDistribution":           {verdict: acts},
	"Service.type":                          {verdict: acts},

	"Pod.activeDeadlineSeconds":         {verdict: acts},
	"Pod.affinity":                      {verdict: acts},
	"Pod.automountServiceAccountToken":  {verdict: acts},
	"Pod.dnsConfig":                     {verdict: acts},
	"Pod.dnsPolicy":                     {verdict: acts},
	"Pod.enableServiceLinks":            {verdict: acts},
	"Pod.evictionResponders":            {ignores, alpha, nil},
	"Pod.hostAliases":                   {verdict: acts},
	"Pod.hostIPC":                       {verdict: acts},
	"Pod.hostNetwork":                   {verdict: acts},
	"Pod.hostPID":                       {verdict: acts},
	"Pod.hostUsers":                     {verdict: acts},
	"Pod.hostname":                      {verdict: acts},
	"Pod.hostnameOverride":              {verdict: acts},
	"Pod.imagePullSecrets":              {verdict: acts},
	"Pod.nodeName":                      {verdict: acts},
	"Pod.nodeSelector":                  {verdict: acts},
	"Pod.os":                            {ignores, "all nodes run Linux and will reject this pod", []string{"{linux}"}},
	"Pod.overhead":                      {verdict: acts},
	"Pod.preemptionPolicy":              {verdict: acts},
	"Pod.priority":                      {verdict: acts},
	"Pod.priorityClassName":             {verdict: acts},
	"Pod.readinessGates":                {verdict: acts},
	"Pod.resourceClaims":                {verdict: acts},
	"Pod.resources":                     {verdict: acts},
	"Pod.restartPolicy":                 {verdict: acts},
	"Pod.runtimeClassName":              {verdict: acts},
	"Pod.schedulerName":                 {verdict: acts},
	"Pod.schedulingGates":               {verdict: acts},
	"Pod.schedulingGroup":               {ignores, "each pod is scheduled individually", nil},
	"Pod.serviceAccount":                {verdict: acts},
	"Pod.serviceAccountName":            {verdict: acts},
	"Pod.setHostnameAsFQDN":             {verdict: acts},
	"Pod.shareProcessNamespace":         {verdict: acts},
	"Pod.subdomain":                     {verdict: acts},
	"Pod.terminationGracePeriodSeconds": {verdict: acts},
	"Pod.tolerations":                   {verdict: acts},
	"Pod.topologySpreadConstraints":     {verdict: acts},

	"Pod.securityContext.appArmorProfile":          {verdict: acts},
	"Pod.securityContext.fsGroup":                  {verdict: acts},
	"Pod.securityContext.fsGroupChangePolicy":      {verdict: acts},
	"Pod.securityContext.runAsGroup":               {verdict: acts},
	"Pod.securityContext.runAsNonRoot":             {verdict: acts},
	"Pod.securityContext.runAsUser":                {verdict: acts},
	"Pod.securityContext.seLinuxChangePolicy":      {verdict: acts},
	"Pod.securityContext.seLinuxOptions":           {verdict: acts},
	"Pod.securityContext.seccompProfile":           {verdict: acts},
	"Pod.securityContext.supplementalGroups":       {verdict: acts},
	"Pod.securityContext.supplementalGroupsPolicy": {ignores, "supplemental groups are always merged with those of the image", []string{"Merge"}},
	"Pod.securityContext.sysctls":                  {verdict: acts},
	"Pod.securityContext.windowsOptions":           {ignores, "all nodes run Linux", nil},

	"Pod.containers[].args":                             {verdict: acts},
	"Pod.containers[].command":                          {verdict: acts},
	"Pod.containers[].env[].name":                       {verdict: acts},
	"Pod.containers[].env[].value":                      {verdict: acts},
	"Pod.containers[].env[].valueFrom.configMapKeyRef":  {verdict: acts},
	"Pod.containers[].env[].valueFrom.fieldRef":         {verdict: acts},
	"Pod.containers[].env[].valueFrom.fileKeyRef":       {refuses, "take the value from a ConfigMap or Secret", nil},
	"Pod.containers[].env[].valueFrom.resourceFieldRef": {verdict: acts},
	"Pod.containers[].env[].valueFrom.secretKeyRef":     {verdict: acts},
	"Pod.containers[].envFrom":                          {verdict: acts},
	"Pod.containers[].image":                            {verdict: acts},
	"Pod.containers[].imagePullPolicy":                  {verdict: acts},
	"Pod.containers[].lifecycle.postStart":              {verdict: acts},
	"Pod.containers[].lifecycle.preStop":                {verdict: acts},
	"Pod.containers[].lifecycle.stopSignal":             {verdict: acts},
	"Pod.containers[].livenessProbe":                    {verdict: acts},
	"Pod.containers[].name":                             {verdict: acts},
	"Pod.containers[].ports":                            {verdict: acts},
	"Pod.containers[].readinessProbe":                   {verdict: acts},
	"Pod.containers[].resizePolicy":                     {verdict: acts},
	"Pod.containers[].resources.claims":                 {verdict: acts},
	"Pod.containers[].resources.limits":                 {verdict: acts},
	"Pod.containers[].resources.requests":               {verdict: acts},
	"Pod.containers[].restartPolicy":                    {verdict: acts},
	"Pod.containers[].restartPolicyRules":               {verdict: acts},
	"Pod.containers[].startupProbe":                     {verdict: acts},
	"Pod.containers[].stdin":                            {verdict: acts},
	"Pod.containers[].stdinOnce":                        {verdict: acts},
	"Pod.containers[].terminationMessagePath":           {verdict: acts},
	"Pod.containers[].terminationMessagePolicy":         {verdict: acts},
	"Pod.containers[].tty":                              {verdict: acts},
	"Pod.containers[].volumeDevices":                    {verdict: acts},
	"Pod.containers[].workingDir":                       {verdict: acts},

	"Pod.containers[].securityContext.allowPrivilegeEscalation": {verdict: acts},
	"Pod.containers[].securityContext.appArmorProfile":          {verdict: acts},
	"Pod.containers[].securityContext.capabilities":             {verdict: acts},
	"Pod.containers[].securityContext.privileged":               {verdict: acts},
	"Pod.containers[].securityContext.procMount":                {verdict: acts},
	"Pod.containers[].securityContext.readOnlyRootFilesystem":   {verdict: acts},
	"Pod.containers[].securityContext.runAsGroup":               {verdict: acts},
	"Pod.containers[].securityContext.runAsNonRoot":             {verdict: acts},
	"Pod.containers[].securityContext.runAsUser":                {verdict: acts},
	"Pod.containers[].securityContext.seLinuxOptions":           {verdict: acts},
	"Pod.containers[].securityContext.seccompProfile":           {verdict: acts},
	"Pod.containers[].securityContext.windowsOptions":           {ignores, "all nodes run Linux", nil},

	"Pod.containers[].volumeMounts[].bindMountOptions":  {ignores, alpha, nil},
	"Pod.containers[].volumeMounts[].mountPath":         {verdict: acts},
	"Pod.containers[].volumeMounts[].mountPropagation":  {verdict: acts},
	"Pod.containers[].volumeMounts[].name":              {verdict: acts},
	"Pod.containers[].volumeMounts[].readOnly":          {verdict: acts},
	"Pod.containers[].volumeMounts[].recursiveReadOnly": {refuses, "submounts remain writable; use IfPossible", []string{"Disabled", "IfPossible"}},
	"Pod.containers[].volumeMounts[].subPath":           {verdict: acts},
	"Pod.containers[].volumeMounts[].subPathExpr":       {verdict: acts},

	"Pod.ephemeralContainers[].targetContainerName": {verdict: acts},

	"Pod.volumes[].awsElasticBlockStore":  {refuses, noVolume, nil},
	"Pod.volumes[].azureDisk":             {refuses, noVolume, nil},
	"Pod.volumes[].azureFile":             {refuses, noVolume, nil},
	"Pod.volumes[].cephfs":                {refuses, noVolume, nil},
	"Pod.volumes[].cinder":                {refuses, noVolume, nil},
	"Pod.volumes[].configMap":             {verdict: acts},
	"Pod.volumes[].csi":                   {verdict: acts},
	"Pod.volumes[].downwardAPI":           {verdict: acts},
	"Pod.volumes[].emptyDir":              {verdict: acts},
	"Pod.volumes[].ephemeral":             {verdict: acts},
	"Pod.volumes[].fc":                    {refuses, noVolume, nil},
	"Pod.volumes[].flexVolume":            {refuses, noVolume, nil},
	"Pod.volumes[].flocker":               {refuses, noVolume, nil},
	"Pod.volumes[].gcePersistentDisk":     {refuses, noVolume, nil},
	"Pod.volumes[].gitRepo":               {refuses, noVolume, nil},
	"Pod.volumes[].glusterfs":             {refuses, noVolume, nil},
	"Pod.volumes[].hostPath":              {verdict: acts},
	"Pod.volumes[].image":                 {verdict: acts},
	"Pod.volumes[].iscsi":                 {verdict: acts},
	"Pod.volumes[].name":                  {verdict: acts},
	"Pod.volumes[].nfs":                   {verdict: acts},
	"Pod.volumes[].persistentVolumeClaim": {verdict: acts},
	"Pod.volumes[].photonPersistentDisk":  {refuses, noVolume, nil},
	"Pod.volumes[].portworxVolume":        {refuses, noVolume, nil},
	"Pod.volumes[].quobyte":               {refuses, noVolume, nil},
	"Pod.volumes[].rbd":                   {refuses, noVolume, nil},
	"Pod.volumes[].scaleIO":               {refuses, noVolume, nil},
	"Pod.volumes[].secret":                {verdict: acts},
	"Pod.volumes[].storageos":             {refuses, noVolume, nil},
	"Pod.volumes[].vsphereVolume":         {refuses, noVolume, nil},

	"Pod.volumes[].projected.defaultMode":                   {verdict: acts},
	"Pod.volumes[].projected.defaultUser":                   {ignores, alpha, nil},
	"Pod.volumes[].projected.sources[].clusterTrustBundle":  {verdict: acts},
	"Pod.volumes[].projected.sources[].configMap":           {verdict: acts},
	"Pod.volumes[].projected.sources[].downwardAPI":         {verdict: acts},
	"Pod.volumes[].projected.sources[].podCertificate":      {verdict: acts},
	"Pod.volumes[].projected.sources[].secret":              {verdict: acts},
	"Pod.volumes[].projected.sources[].serviceAccountToken": {verdict: acts},
}

// specs maps a kind to its spec type, for the kinds that rules covers: those that Troupe's actors implement, and
// makers.
var specs = func() map[string]reflect.Type {
	m := map[string]reflect.Type{}
	for _, k := range kinds {
		if k.JSON { // clients cannot write these kinds
			continue
		}
		if f, ok := reflect.TypeOf(k.New()).Elem().FieldByName("Spec"); ok && (!k.upstream || makers[k.Kind]) {
			m[k.Kind] = f.Type
		}
	}
	return m
}()

// makers are the workload kinds that Kubernetes' own controllers implement. Only their pod templates
// have rules.
var makers = map[string]bool{"CronJob": true, "DaemonSet": true, "Job": true, "StatefulSet": true}

// Unsupported reports the fields of o that Troupe does not implement: a warning for
// each field that is ignored, and an error for each field without which the object
// would misbehave.
func Unsupported(o Object) (warnings []string, errs field.ErrorList) {
	return UnsupportedWith(clusternet.Options{}, o)
}

// UnsupportedWith is [Unsupported] for a cluster with the given network.
func UnsupportedWith(network clusternet.Options, o Object) (warnings []string, errs field.ErrorList) {
	visit := func(at *field.Path, r rule) {
		if r.verdict == refuses {
			errs = append(errs, field.Forbidden(at, "not supported by Troupe: "+r.advice))
		} else {
			warnings = append(warnings, fmt.Sprintf("%s: ignored by Troupe: %s", at, r.advice))
		}
	}
	if _, custom := o.(*Custom); custom {
		return nil, nil // its own controller implements it
	}
	if k := KindOf(o); k != nil && specs[k.Kind] != nil {
		plans()[k.Kind].walk(reflect.ValueOf(o).Elem().FieldByName("Spec"), field.NewPath("spec"), visit)
	}
	switch o := o.(type) {
	case *appsv1.DaemonSet:
		if !network.CNI {
			warnings = append(warnings, cniWarnings(&o.Spec.Template.Spec)...)
		}
	case *resourcev1.DeviceClass:
		if o.Spec.ExtendedResourceName != nil {
			visit(field.NewPath("spec", "extendedResourceName"), rule{ignores, "it has no effect, so pods must request this class's devices with resourceClaims", nil})
		}
	case *corev1.Service:
		if o.Spec.Type != corev1.ServiceTypeLoadBalancer || o.Spec.LoadBalancerClass != nil { // Troupe's load balancer is not addressed
			warnings = slices.DeleteFunc(warnings, func(w string) bool { return strings.HasPrefix(w, "spec.loadBalancerIP:") })
		}
	case *corev1.Endpoints:
		if !network.DualStack() {
			errs = rejectIPv6Addresses(o)
		}
	case *discoveryv1.EndpointSlice:
		switch {
		case o.AddressType == discoveryv1.AddressTypeFQDN:
			visit(field.NewPath("addressType"), rule{refuses, "endpoint addresses must be IP addresses", nil})
		case o.AddressType == discoveryv1.AddressTypeIPv6 && !network.DualStack(): // dual-stack manifests have an IPv4 slice too
			visit(field.NewPath("addressType"), rule{ignores, "the cluster has no IPv6 ranges, so Services and the ingress forward only to IPv4 endpoints", nil})
		}
	}
	return warnings, errs
}

// rejectIPv6Addresses returns an error for each IPv6 address in e.
func rejectIPv6Addresses(e *corev1.Endpoints) (errs field.ErrorList) {
	for i, s := range e.Subsets {
		at := field.NewPath("subsets").Index(i)
		check := func(at *field.Path, addresses []corev1.EndpointAddress) {
			for i, a := range addresses {
				if strings.Contains(a.IP, ":") {
					errs = append(errs, field.Forbidden(at.Index(i).Child("ip"), "not supported by Troupe: "+onlyIPv4))
				}
			}
		}
		check(at.Child("addresses"), s.Addresses)
		check(at.Child("notReadyAddresses"), s.NotReadyAddresses)
	}
	return errs
}

// plan lists the fields of a struct that are unsupported or contain unsupported fields.
type plan []step

type step struct {
	index int
	name  string // the JSON name; empty for an inlined struct
	rule  *rule  // nil: descend with the plan below
	below plan
}

var plans = sync.OnceValue(func() map[string]plan {
	m := map[string]plan{}
	for name, t := range specs {
		m[name] = planOf(t, name, nil)
	}
	return m
})

// planOf builds the plan for t, omitting supported fields. If found is set, it is called for every field with a
// rule, and with a nil rule for every leaf without one, which the test rejects.
func planOf(t reflect.Type, path string, found func(path string, r *rule)) plan {
	var p plan
	for i := range t.NumField() {
		f := t.Field(i)
		s := step{index: i}
		s.name, _, _ = strings.Cut(f.Tag.Get("json"), ",")
		at := path
		if s.name != "" {
			at += "." + s.name
		}
		if r, ok := rules[at]; ok {
			if found != nil {
				found(at, &r)
			}
			if r.verdict != acts {
				s.rule = &r
				p = append(p, s)
			}
			continue
		}
		inner := f.Type
		for inner.Kind() == reflect.Pointer || inner.Kind() == reflect.Slice {
			if inner.Kind() == reflect.Slice {
				at += "[]"
			}
			inner = inner.Elem()
		}
		switch {
		case inner == specs["Pod"]:
			s.below = planOf(inner, "Pod", found) // in a pod template
		case inner == reflect.TypeFor[corev1.Container](), inner == reflect.TypeFor[corev1.EphemeralContainerCommon]():
			s.below = planOf(inner, "Pod.containers[]", found) // also for init and ephemeral containers
		case inner.Kind() == reflect.Struct:
			s.below = planOf(inner, at, found)
		case found != nil:
			found(at, nil)
		}
		if len(s.below) > 0 {
			p = append(p, s)
		}
	}
	return p
}

// walk calls visit for every unsupported field that is set in v.
func (p plan) walk(v reflect.Value, at *field.Path, visit func(*field.Path, rule)) {
	switch v.Kind() {
	case reflect.Pointer:
		if !v.IsNil() {
			p.walk(v.Elem(), at, visit)
		}
		return
	case reflect.Slice:
		for i := range v.Len() {
			p.walk(v.Index(i), at.Index(i), visit)
		}
		return
	}
	for _, s := range p {
		f, under := v.Field(s.index), at
		if f.IsZero() {
			continue
		}
		if s.name != "" {
			under = at.Child(s.name)
		}
		if s.rule == nil {
			s.below.walk(f, under, visit)
			continue
		}
		emptyList := f.Kind() == reflect.Slice && f.Len() == 0
		sameAsOmitted := len(s.rule.harmlessValues) > 0 && slices.Contains(s.rule.harmlessValues, fmt.Sprint(reflect.Indirect(f)))
		if emptyList || sameAsOmitted {
			continue
		}
		if s.rule.verdict == refuses || !isEmpty(f) { // an empty volume source still selects a type
			visit(under, *s.rule)
		}
	}
}

// isEmpty reports whether v holds only zero values, as {} and {hostProcess: false} do.
func isEmpty(v reflect.Value) bool {
	switch v.Kind() {
	case reflect.Pointer:
		return v.IsNil() || isEmpty(v.Elem())
	case reflect.Slice, reflect.Map:
		return v.Len() == 0
	case reflect.Struct:
		for i := range v.NumField() {
			if !isEmpty(v.Field(i)) {
				return false
			}
		}
		return true
	}
	return v.IsZero()
}
