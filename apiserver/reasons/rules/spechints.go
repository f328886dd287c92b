package rules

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
	"github.com/troupe-sh/troupe/api/catalog"
	"github.com/troupe-sh/troupe/apiserver/reasons/graph"
	"github.com/troupe-sh/troupe/apiserver/reasons/rule"
	"github.com/troupe-sh/troupe/apiserver/reasons/view"
	"github.com/troupe-sh/troupe/messages"
)

// This file finds likely mistakes in valid specs.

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
				return why.Waiting(catalog.VariableNotExpanded, "gets $(%s) literally in %s, because that variable is defined later: move it up in env", name, where)
			case kubeName != "" && (!exists || defined == at) && noOtherSource:
				return why.Waiting(catalog.VariableNotExpanded, "gets $(%s) literally in %s, because only earlier entries of env are expanded: define it there", name, where)
			case shellName != "" && exists && !hasShell:
				return why.Waiting(catalog.VariableNotExpanded, "gets $%s literally in %s, because no shell expands it: write $(%s) for an earlier entry of env", name, where, name)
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
func trailingNewline(v view.View, p *corev1.Pod, c *corev1.Container) *messages.Reason {
	for _, ref := range graph.ConfigRefs(p, c) {
		if ref.Use != graph.InEnvironment || ref.Source.Resource != api.Secrets {
			continue
		}
		secret := view.Get[*corev1.Secret](v, ref.Source)
		if secret == nil {
			continue
		}
		keys := []string{ref.Key}
		if ref.Key == "" {
			keys = slices.Sorted(maps.Keys(secret.Data))
		}
		for _, key := range keys {
			// A final newline is normal for a multi-line value and for JSON.
			if value, ok := bytes.CutSuffix(secret.Data[key], []byte("\n")); ok && !bytes.ContainsAny(value, "\n{") {
				return why.Waiting(catalog.TrailingNewline, `gets a variable that ends with a newline from the key %s of the Secret %s: encode the value with "echo -n", or use stringData`, key, secret.Name)
			}
		}
	}
	return nil
}

func fieldHint(field string, r *messages.Reason) []rule.Finding {
	return rule.Causes(rule.Notice, why.Of("its "+field, r))
}

func severalWorkloads(v view.View, svc *corev1.Service) []rule.Finding {
	var workloads []string
	for _, p := range currentPods(v, svc) {
		if key := graph.TopOwner(v, api.KeyOf(p)); key.Resource != "pods" {
			workloads = append(workloads, why.Kind(key.Resource)+" "+key.Name)
		}
	}
	slices.Sort(workloads)
	workloads = slices.Compact(workloads)
	if len(workloads) < 2 || len(svc.Spec.Selector) == 0 || svc.Spec.ClusterIP == corev1.ClusterIPNone {
		return nil
	}
	return fieldHint("selector", why.Waiting(catalog.SeveralWorkloads, "matches the pods of several workloads (%s), so each gets a share of the connections: narrow it unless that is intended",
		strings.Join(first(reconcile.Named, workloads), ", ")))
}

func missingPodNames(v view.View, set *appsv1.StatefulSet) []rule.Finding {
	name, pods := set.Spec.ServiceName, currentPods(v, set)
	if name == "" || len(pods) == 0 || !v.NeedList("services", set.Namespace) {
		return nil
	}
	services := graph.Services(v, newest(pods))
	switch headless := slices.IndexFunc(services, func(s *corev1.Service) bool { return s.Spec.ClusterIP == corev1.ClusterIPNone }); {
	case slices.ContainsFunc(services, func(s *corev1.Service) bool { return s.Name == name }):
	case headless >= 0:
		return fieldHint("serviceName", why.Waiting(catalog.NoPodNames, "is %s, but its headless Service is %s, so its pods have no DNS names: make the two agree", name, services[headless].Name))
	case *set.Spec.Replicas > 1:
		return fieldHint("serviceName", why.Waiting(catalog.NoPodNames, "is %s, but no Service of that name selects its pods, so they have no DNS names: create a headless one", name))
	}
	return nil
}

func ineffectivePolicy(v view.View, policy *networkingv1.NetworkPolicy) []rule.Finding {
	if selector := &policy.Spec.PodSelector; selector.Size() == 0 || peerExists(v, policy.Namespace, networkingv1.NetworkPolicyPeer{PodSelector: selector}) {
		return nil
	}
	return fieldHint("podSelector", why.Waiting(catalog.NoPods, "matches no pod, so the policy has no effect: compare it with the pods' labels"))
}

// scheduleWithoutMinute finds a schedule that specifies hours but no minute.
func scheduleWithoutMinute(_ view.View, cron *batchv1.CronJob) []rule.Finding {
	fields := strings.Fields(cron.Spec.Schedule)
	if len(fields) != 5 { // such as @daily
		return nil
	}
	minutes, hours := fields[0], fields[1]
	if minutes != "*" || hours == "*" || hours == "?" {
		return nil
	}
	return fieldHint("schedule", why.Waiting(catalog.RunsEveryMinute, `starts a Job every minute of the hours %s: for one run in each of them, write "0 %s"`, hours, strings.Join(fields[1:], " ")))
}
