package main

import (
	"os"
	"strconv"
	"time"
)

// partVariable is the environment variable that a suite sets for its parts.
const partVariable = "TROUPE_SUITE_PART"

// variables are make's variables. An unset one is empty.
type variables struct {
	run, pkg, focus, testFlags string
	resume, all                string
	programsDir                string
	seed, seeds, from, points  string
	agents, cases, pods, idle  string
	labels, wireGuard, flannel string
	csi, publishedManifests    string
	part, version              string

	now    string // Unix time, from which new seeds derive
	isPart bool   // another suite runs this one
}

func variablesFromEnvironment() variables {
	get := os.Getenv
	return variables{
		run: get("RUN"), pkg: get("PKG"), focus: get("FOCUS"), testFlags: get("TESTFLAGS"),
		resume: get("RESUME"), all: get("ALL"),
		programsDir: get("PROGRAMS_DIR"),
		seed:        get("SEED"), seeds: get("SEEDS"), from: get("FROM"), points: get("POINTS"),
		agents: get("AGENTS"), cases: get("CASES"), pods: get("PODS"), idle: get("IDLE"),
		labels: get("LABELS"), wireGuard: get("WIREGUARD"), flannel: get("FLANNEL"),
		csi: get("CSI"), publishedManifests: get("PUBLISHED_MANIFESTS"),
		part: get("PART"), version: get("VERSION"),
		now: strconv.FormatInt(time.Now().Unix(), 10), isPart: get(partVariable) != "",
	}
}
