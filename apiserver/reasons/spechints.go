package reasons

import (
	"bytes"
	"maps"
	"regexp"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/troupe-sh/troupe/actors/kit/reconcile"
	"github.com/troupe-sh/troupe/actors/kit/why"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/messages"
)

// This file finds likely mistakes in valid specs. "troupe why" shows them as hints: informational causes that do
// not count as problems.

// variableUse matches an escaped dollar sign, $(NAME), and a shell's $NAME or ${NAME}.
var variableUse = regexp.MustCompile(`\$\$|\$\(([A-Z_][A-Z0-9_]*)\)|\$\{?([A-Z_][A-Z0-9_]*)`)

// unexpandedVariable finds a reference that reaches the app as literal text, or returns nil.
func unexpandedVariable(c *corev1.Container) *messages.Reason {
	position := map[string]int{} // the index in env of each variable's first definition
	for i, e := range slices.Backward(c.Env) {
		position[e.Name] = i
	}
	// at is the index in env of the text.
	check := func(where, text string, at int, hasShell bool) *messages.Reason {
		for _, match := range variableUse.FindAllStringSubmatch(text, -1) {
			kubeName, shellName := match[1], match[2] // from $(NAME) and from $NAME; at most one is set
			name := kubeName + shellName
			defined, exists := position[name]
			// envFrom and Service links define variables that env does not list.
			noOtherSource := len(c.EnvFrom) == 0 && !strings.Contains(name, "_SERVICE_") && !strings.Contains(name, "_PORT")
			switch {
			case kubeName != "" && exists && defined > at:
				return why.Waiting("VariableNotExpanded", "gets $(%s) literally in %s, because that variable is defined later: move it up in env", name, where)
			case kubeName != "" && (!exists || defined == at) && noOtherSource:
				return why.Waiting("VariableNotExpanded", "gets $(%s) literally in %s, because only earlier entries of env are expanded: define it there", name, where)
			case shellName != "" && exists && !hasShell:
				return why.Waiting("VariableNotExpanded", "gets $%s literally in %s, because no shell expands it: write $(%s) for an earlier entry of env", name, where, name)
			}
		}
		return nil
	}
	for i, e := range c.Env {
		mayBeScript := strings.Contains(e.Value, "\n")
		if r := check("the variable "+e.Name, e.Value, i, mayBeScript); r != nil {
			return r
		}
	}
	words := slices.Concat(c.Command, c.Args)
	isScript := slices.ContainsFunc(words, func(w string) bool { return strings.HasSuffix(w, "sh") || w == "-c" || w == "-e" })
	return check("its command", strings.Join(words, " "), len(c.Env), isScript)
}

// trailingNewline finds a one-line Secret value with a line break in the environment, or returns nil.
func (q *inquiry) trailingNewline(p *corev1.Pod, c *corev1.Container) *messages.Reason {
	for _, ref := range configRefs(p, c) {
		if ref.use != inEnvironment || ref.source.Resource != api.Secrets || !q.viewer.CanRead(ref.source) {
			continue
		}
		secret, ok := q.object(ref.source).(*corev1.Secret)
		if !ok {
			continue
		}
		keys := []string{ref.key}
		if ref.key == "" {
			keys = slices.Sorted(maps.Keys(secret.Data))
		}
		for _, key := range keys {
			// A final newline is normal for a multi-line value and for JSON.
			if value, ok := bytes.CutSuffix(secret.Data[key], []byte("\n")); ok && !bytes.ContainsAny(value, "\n{") {
				return why.Waiting("TrailingNewline", `gets a variable that ends with a newline from the key %s of the Secret %s: encode the value with "echo -n", or use stringData`, key, secret.Name)
			}
		}
	}
	return nil
}

// selectorHints finds selectors and names that match too much or nothing. pods are those behind o.
func (q *inquiry) selectorHints(o api.Object, pods []*corev1.Pod) []*messages.Reason {
	hint := func(field string, code why.Code, format string, args ...any) []*messages.Reason {
		return []*messages.Reason{why.Of("its "+field, why.Waiting(code, format, args...))}
	}
	switch o := o.(type) {
	case *corev1.Service:
		var workloads []string
		for _, p := range pods {
			if key := q.topOwner(api.KeyOf(p)); key.Resource != "pods" && q.viewer.CanRead(key) {
				workloads = append(workloads, why.Kind(key.Resource)+" "+key.Name)
			}
		}
		slices.Sort(workloads)
		workloads = slices.Compact(workloads)
		if len(workloads) > 1 && len(o.Spec.Selector) > 0 && o.Spec.ClusterIP != corev1.ClusterIPNone {
			return hint("selector", "SeveralWorkloads", "matches the pods of several workloads (%s), so each gets a share of the connections: narrow it unless that is intended",
				strings.Join(workloads[:min(len(workloads), reconcile.Named)], ", "))
		}
	case *appsv1.StatefulSet:
		key := api.Key{Resource: services, Namespace: o.Namespace, Name: o.Spec.ServiceName}
		if key.Name == "" || len(pods) == 0 || !q.viewer.CanList(services, o.Namespace) {
			return nil
		}
		if svc, ok := q.object(key).(*corev1.Service); ok && selectsPod(svc, pods[0]) {
			return nil
		}
		for _, svc := range reconcile.Objects[*corev1.Service](q.snapshot.Selecting(o.Namespace, pods[0].Labels)) {
			if svc.Spec.ClusterIP == corev1.ClusterIPNone && selectsPod(svc, pods[0]) {
				return hint("serviceName", "NoPodNames", "is %s, but its headless Service is %s, so its pods have no DNS names: make the two agree", key.Name, svc.Name)
			}
		}
		if *o.Spec.Replicas > 1 {
			return hint("serviceName", "NoPodNames", "is %s, but no Service of that name selects its pods, so they have no DNS names: create a headless one", key.Name)
		}
	case *networkingv1.NetworkPolicy:
		if selector := &o.Spec.PodSelector; selector.Size() > 0 && !q.peerExists(o.Namespace, networkingv1.NetworkPolicyPeer{PodSelector: selector}) {
			return hint("podSelector", "NoPods", "matches no pod, so the policy has no effect: compare it with the pods' labels")
		}
	}
	return nil
}

// scheduleHints finds a schedule that specifies hours but no minute.
func scheduleHints(o api.Object) []*messages.Reason {
	cron, ok := o.(*batchv1.CronJob)
	if !ok {
		return nil
	}
	fields := strings.Fields(cron.Spec.Schedule)
	if len(fields) != 5 { // such as @daily
		return nil
	}
	minutes, hours := fields[0], fields[1]
	if minutes != "*" || hours == "*" || hours == "?" {
		return nil
	}
	return []*messages.Reason{why.Of("its schedule", why.Waiting("RunsEveryMinute", `starts a Job every minute of the hours %s: for one run in each of them, write "0 %s"`, hours, strings.Join(fields[1:], " ")))}
}
