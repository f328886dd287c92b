package hangs

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/troupe-sh/troupe/test/lab/apps"
)

const (
	// healingLimit is the time within which the manual promises that a hung process is replaced.
	healingLimit = 3 * time.Minute
	// beyondWatchdogs is longer than Troupe waits for a process, a container's start or an actor.
	beyondWatchdogs = 4 * time.Minute
	// beyondEscalation is longer than Troupe takes to taint a node or to move a failing pod.
	beyondEscalation = 150 * time.Second
	// beyondPullTimeout is longer than a pull may receive no data.
	beyondPullTimeout = 330 * time.Second
	// waitTimeout ends a wait for which the manual promises no time.
	waitTimeout = 7 * time.Minute
)

// row is a fault and Troupe's response.
type row struct {
	name    string // also the namespace of the row's objects
	fault   string // for the manual
	outcome string // for the manual
	nodes   []int  // the sizes of the clusters that it runs on
	// shared is set if the fault affects only the row's own pods. Such rows run concurrently on one
	// cluster of each size, and cannot have a setup or harm.
	shared bool
	setup  setup
	run    func(*scenario)
	harm   []apps.Harm // what the clients of the ordinary apps may notice
}

// describeHarm returns a cell of the manual's table.
func (r row) describeHarm() string {
	var words []string
	for _, harm := range r.harm {
		words = append(words, string(harm))
	}
	return cmp.Or(strings.Join(words, ", "), "nothing")
}

// setup is what a row needs of its cluster.
type setup struct {
	flags          []string // for every agent
	wireGuard      bool
	pinned         bool // the fault makes the victim NotReady or unreachable, which the healthy app tolerates
	ingress        bool // a client also requests the healthy app through the victim's ingress proxy
	mounter        bool // the victim runs a CSI driver, and therefore a mounter
	ownDisk        bool // the victim's data directory is on a loop device
	runTmpfs       bool // the victim's run directory is on a small tmpfs
	smallMemory    bool // the victim's pods have podMemory in all
	stuckActor     bool // the victim's agent has an actor that can get stuck
	hostContainerd bool // the victim uses a containerd that its agent did not start
}

var (
	oneNode     = []int{1}
	threeNodes  = []int{3}
	oneAndThree = []int{1, 3}
)

// section is a table in the manual.
type section struct {
	title string
	rows  []row
}

var sections = []section{
	{"What Troupe leaves alone", controlRows},
	{"Hung processes", processRows},
	{"Hung calls", callRows},
	{"Failing pods, nodes and templates", escalationRows},
	{"Exhausted resources", resourceRows},
	{"Interventions", interventionRows},
}

// outcomeTables returns the manual's tables.
func outcomeTables() string {
	return tables([]string{"Situation", "Outcome", "What the apps' users can notice"}, func(r row) []string {
		return []string{r.fault, r.outcome, r.describeHarm()}
	})
}

// methodTables returns the tables that list each row's test and its clusters.
func methodTables() string {
	return tables([]string{"Test", "Situation", "Nodes"}, func(r row) []string {
		var sizes []string
		for _, size := range r.nodes {
			sizes = append(sizes, strconv.Itoa(size))
		}
		return []string{"`" + r.name + "`", r.fault, strings.Join(sizes, ", ")}
	})
}

// tables returns a Markdown table for each section.
func tables(columns []string, cells func(row) []string) string {
	var text strings.Builder
	for _, section := range sections {
		fmt.Fprintf(&text, "\n## %s\n\n| %s |\n|%s\n", section.title, strings.Join(columns, " | "), strings.Repeat("---|", len(columns)))
		for _, r := range section.rows {
			fmt.Fprintf(&text, "| %s |\n", strings.Join(cells(r), " | "))
		}
	}
	return text.String() + "\n"
}
