package main

import (
	"errors"
	"fmt"
)

// reloader checks that Reloader replaces pods whose ConfigMap has changed. Only new pods can have the new
// environment.
func reloader(s site) {
	m := s.module("current", "github.com/stakater/Reloader")
	s.install("reloader", m.file("deployments/kubernetes/chart/reloader"), "image.tag="+m.Version)

	env := proxy("default", "reloaded", "80", "/env")
	s.Troupe("create", "configmap", "reloaded", "--from-literal", "SEASON=winter")
	s.web("reloaded", len(s.hosts))
	s.Troupe("annotate", "deployment", "reloaded", "reloader.stakater.com/auto=true")
	s.awaitResponse("the pods have the first value", env, has("SEASON=winter"))
	// Reloader is Ready before its watch starts and misses earlier changes, so repeat the change.
	before, changes := s.field("{.spec.template}", "deployment/reloaded"), 0
	s.eventually("a change is noticed", func() error {
		changes++
		s.Troupe("patch", "configmap", "reloaded", "-p", fmt.Sprintf(`{"data": {"SEASON": "spring", "DAY": "%d"}}`, changes))
		if s.field("{.spec.template}", "deployment/reloaded") == before {
			return errors.New("the deployment is as it was")
		}
		return nil
	})
	s.awaitResponse("the pods have the second value", env, has("SEASON=spring"))
	s.rolledOut("default", "deployment/reloaded")
}
