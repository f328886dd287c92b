package architecture

import (
	"path"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

// sources loads the files as a module.
func sources(t *testing.T, files map[string]string) Source {
	t.Helper()
	fsys := fstest.MapFS{}
	for name, text := range files {
		fsys[name] = &fstest.MapFile{Data: []byte(text)}
	}
	s, err := Load(fsys)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

const contractDoc = `// Package pods keeps pods.
//
//	Supervisor  control: 5 in 10m
//	Accepts     *command.Committed pod.Look
//	            *Ask
//	Emits       *command.Commit
//	On restart  looks again
`

// actorFile is an actor that passes every rule. Tests replace parts of it.
const actorFile = contractDoc + `package pods

import (
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/api/command"
)

// New makes one.
func New(c Config) actor.Producer {
	return func() actor.Actor { return &pods{work: c.Kernel.New()} }
}

func (p *pods) Receive(ctx actor.Context) {
	switch m := ctx.Message().(type) {
	case *actor.Started, late, *gone:
		supervise.Spawn(ctx, child)
	case *command.Committed, pod.Look:
		p.work.After(ctx, time.Second, late{})
	case *Ask:
		switch p.kind(m).(type) {
		case *command.Other:
		}
	case *actor.Stopping, *actor.Restarting:
		p.work.Cancel()
	default:
	}
}
`

// edited returns actorFile with one replacement.
func edited(t *testing.T, from, to string) map[string]string {
	t.Helper()
	if !strings.Contains(actorFile, from) {
		t.Fatalf("the sample has no %q", from)
	}
	return map[string]string{"actors/control/pods/pods.go": strings.Replace(actorFile, from, to, 1)}
}

// actorWithStatement returns actorFile with a statement added to its Receive method.
func actorWithStatement(t *testing.T, statement string) map[string]string {
	t.Helper()
	return edited(t, "	default:\n", "	case more:\n"+statement+"\n	default:\n")
}

// importing returns a package in dir that only imports target.
func importing(t *testing.T, dir, target string) map[string]string {
	t.Helper()
	return map[string]string{dir + "/x.go": "// Package x is.\npackage x\n\nimport _ \"" + target + "\"\n"}
}

// importChain returns files that each import the next one's package. The last element is the
// import path that the last file imports.
func importChain(chain ...string) map[string]string {
	files := map[string]string{}
	target := chain[len(chain)-1]
	for _, name := range slices.Backward(chain[:len(chain)-1]) {
		files[name] = "package x\n\nimport _ \"" + target + "\"\n"
		target = Module + "/" + path.Dir(name)
	}
	return files
}

// packageWith returns a package in dir, named clause, with a valid package comment and the given code.
func packageWith(dir, clause, code string) map[string]string {
	return map[string]string{dir + "/x.go": "// Package " + clause + " is.\npackage " + clause + "\n" + code}
}

// Each case is a tiny module that breaks one architecture rule of Laws (source.go). The rule must report one
// violation that contains want. An actor's contract is the table in its package comment, as in contractDoc.
func TestEachRuleDetectsViolations(t *testing.T) {
	modulePrefix := Module + "/"
	for name, broken := range map[string]struct {
		rule  string
		files map[string]string
		want  string
	}{
		// Laws 0 to 2: Receive matches the contract, has a default case, and cancels its work when the actor stops.
		"a message too many":         {Laws[0].Name, edited(t, "*command.Committed, pod.Look", "*command.Committed, pod.Look, journal.Gone"), "journal.Gone"},
		"a message too few":          {Laws[0].Name, edited(t, "*command.Committed, pod.Look", "*command.Committed"), "pod.Look"},
		"a value for a pointer":      {Laws[0].Name, edited(t, "case *Ask", "case Ask"), "accepts"},
		"self-messages in Accepts":   {Laws[0].Name, edited(t, "*command.Committed pod.Look", "*command.Committed pod.Look late"), "late"},
		"no contract":                {Laws[0].Name, edited(t, "//	Accepts     *command.Committed pod.Look\n//	            *Ask\n", ""), `no line "Accepts"`},
		"no line about restarts":     {Laws[0].Name, edited(t, "//	On restart  looks again\n", ""), `no line "On restart"`},
		"unknown messages dropped":   {Laws[1].Name, edited(t, "	default:\n", ""), "no default"},
		"work that outlives it":      {Laws[2].Name, edited(t, "*actor.Stopping, *actor.Restarting", "*actor.Stopping"), "*actor.Restarting"},
		"work that is not cancelled": {Laws[2].Name, edited(t, "		p.work.Cancel()\n", ""), "*actor.Stopping"},
		// Law 3: actors are deterministic.
		"time.Now":                    {Laws[3].Name, actorWithStatement(t, "_ = time.Now()"), "time.Now"},
		"time.Now as a value":         {Laws[3].Name, actorWithStatement(t, "p.now = time.Now"), "time.Now"},
		"time.Sleep":                  {Laws[3].Name, actorWithStatement(t, "time.Sleep(1)"), "time.Sleep"},
		"a goroutine":                 {Laws[3].Name, actorWithStatement(t, "go f()"), "goroutine"},
		"a future":                    {Laws[3].Name, actorWithStatement(t, "ctx.RequestFuture(pid, m, 1)"), "RequestFuture"},
		"a stash":                     {Laws[3].Name, actorWithStatement(t, "ctx.Stash()"), "Stash"},
		"a child without supervisor":  {Laws[3].Name, actorWithStatement(t, "ctx.Spawn(props)"), "Spawn"},
		"an unsupervised named child": {Laws[3].Name, actorWithStatement(t, `ctx.SpawnNamed(props, "x")`), "SpawnNamed"},
		"random numbers":              {Laws[3].Name, packageWith("actors/control/pods", "pods", "import \"math/rand/v2\"\n\nvar x = rand.Int()\n"), "math/rand"},
		"files":                       {Laws[3].Name, packageWith("actors/control/pods", "pods", "import \"os\"\n\nvar x = os.Args\n"), "os.Args"},

		// Law 17: background calls have deadlines.
		"a call without a deadline": {Laws[17].Name, actorWithStatement(t, "p.work.Go(ctx, f)"), "needs a deadline"},
		"such a call in the agent":  {Laws[17].Name, packageWith("agent/x", "x", "func f() { work.Go(ctx, g) }\n"), "needs a deadline"},
		"an empty deadline":         {Laws[17].Name, packageWith("agent/x", "x", "import \""+modulePrefix+"actors/kit/step\"\n\nvar d = step.Deadline{}\n"), "needs a deadline"},

		// Law 4: imports point to lower layers. A port is an interface package, an adapter implements it, and the kit
		// is the actors' shared library.
		"upwards":                     {Laws[4].Name, importing(t, "cluster/journal", modulePrefix+"actors/control/pods"), "point down"},
		"from api to journal":         {Laws[4].Name, importing(t, "api", modulePrefix+"cluster/journal"), "point down"},
		"a sibling layer":             {Laws[4].Name, importing(t, "cluster/feed", modulePrefix+"runtime/container"), "do not know each other"},
		"a sibling layer, no adapter": {Laws[4].Name, importing(t, "netproxy/pathset", modulePrefix+"runtime/container"), "do not know each other"},
		"an actor kind to another":    {Laws[4].Name, importing(t, "actors/control/pods", modulePrefix+"actors/control/scheduler"), "actor kinds"},
		"the kit to an actor kind":    {Laws[4].Name, importing(t, "actors/kit/reconcile", modulePrefix+"actors/control/pods"), "knows none"},
		"a kind to the tree":          {Laws[4].Name, importing(t, "actors/control/pods", modulePrefix+"actors"), "declared above"},
		"an actor to an adapter":      {Laws[4].Name, importing(t, "actors/control/pods", modulePrefix+"runtime/ctrd"), "use its port"},
		"a port to its adapter":       {Laws[4].Name, importing(t, "cluster/journal", modulePrefix+"cluster/journal/raftlog"), "use its port"},
		"the agent to a fake":         {Laws[4].Name, importing(t, "cmd/trouped", modulePrefix+"runtime/container/fake"), "for tests"},
		"the agent to the simulation": {Laws[4].Name, importing(t, "cmd/trouped", modulePrefix+"test/sim"), "for tests"},
		"the SDK to anything":         {Laws[4].Name, importing(t, "sdk", modulePrefix+"api"), "knows only"},
		"the API server to the SDK":   {Laws[4].Name, importing(t, "apiserver/agentapi", modulePrefix+"sdk"), "for clients"},
		"the keeper to the runtime":   {Laws[4].Name, importing(t, "cmd/troupe-keeper", modulePrefix+"runtime/ctrd"), "knows only"},

		// Law 5 confines third-party libraries to certain packages. Law 14: the agent's goroutines are supervised.
		"protoactor's remote":          {Laws[5].Name, importing(t, "apiserver", "github.com/asynkron/protoactor-go/remote"), "remote"},
		"protoactor's cluster, tested": {Laws[5].Name, map[string]string{"actors/control/pods/x_test.go": "package pods\n\nimport _ \"github.com/asynkron/protoactor-go/router\"\n"}, "router"},
		"Kubernetes in an actor":       {Laws[5].Name, importing(t, "actors/control/pods", "k8s.io/kubernetes/pkg/apis/core"), "k8s.io/kubernetes"},
		"containerd in an actor":       {Laws[5].Name, importing(t, "actors/control/pods", "github.com/containerd/containerd/v2/client"), "containerd"},
		"a goroutine in the agent":     {Laws[14].Name, map[string]string{"agent/member/a.go": "// Package member is.\npackage member\n\nfunc f() { go f() }\n"}, "unsupervised"},
		"agent code below cmd":         {Laws[14].Name, importing(t, "cmd/trouped/host", "fmt"), "below agent"},
		"raft in the agent":            {Laws[5].Name, importing(t, "cmd/trouped", "github.com/hashicorp/raft"), "raft"},

		// The reasons that "troupe why" shows must use declared codes.
		"a format for a code": {"every reason has a code", packageWith("agent", "agent", "import \""+modulePrefix+"actors/kit/why\"\n\nvar r = why.Stuck(\"is %s\", x)\n"), "must be a code"},
		"a literal code":      {"every reason has a code", packageWith("agent", "agent", "import \""+modulePrefix+"actors/kit/why\"\n\nvar r = x.Code == \"New\"\n"), "must be a code"},

		"the server in a test of the SDK": {"tests of public packages import no server code", importChain("sdk/x_test.go", modulePrefix+"api"), "move the test to test/component/sdk"},

		// Laws 6 to 8: pure code does no I/O, adapters do not panic, and only commands exit.
		"os in api":         {Laws[6].Name, packageWith("api", "api", "import \"os\"\n\nvar x = os.Args\n"), "os.Args"},
		"net in a state":    {Laws[6].Name, map[string]string{"actors/control/pods/state.go": "package pods\n\nimport \"net\"\n\nvar x = net.Dial\n"}, "net.Dial"},
		"panic in a port":   {Laws[7].Name, packageWith("runtime/ctrd", "ctrd", "\nfunc f() { panic(1) }\n"), "panics"},
		"exit in a package": {Laws[8].Name, packageWith("apiserver", "apiserver", "import \"os\"\n\nfunc f() { os.Exit(1) }\n"), "os.Exit"},
		"log.Fatal":         {Laws[8].Name, packageWith("apiserver", "apiserver", "import \"log\"\n\nfunc f() { log.Fatalf(\"\") }\n"), "log.Fatalf"},
		// Laws 9 and 10: each package has one comment, and exported names are documented.
		"no package comment":    {Laws[9].Name, map[string]string{"dns/zone/x.go": "package zone\n"}, "has 0 package comments"},
		"two package comments":  {Laws[9].Name, map[string]string{"dns/zone/x.go": "// Package zone is.\npackage zone\n", "dns/zone/y.go": "// Package zone is.\npackage zone\n"}, "has 2 package comments"},
		"a licence as comment":  {Laws[9].Name, map[string]string{"dns/zone/x.go": "// Copyright.\npackage zone\n"}, "does not begin"},
		"a command's comment":   {Laws[9].Name, map[string]string{"cmd/troupe/x.go": "// Package main runs.\npackage main\n"}, "does not begin"},
		"undocumented function": {Laws[10].Name, packageWith("api", "api", "\nfunc F() {}\n"), "F has no comment"},
		"undocumented method":   {Laws[10].Name, packageWith("api", "api", "\nfunc (x *X) F() {}\n"), "F has no comment"},
		"undocumented type":     {Laws[10].Name, packageWith("api", "api", "\ntype X int\n"), "X has no comment"},
		"undocumented constant": {Laws[10].Name, packageWith("api", "api", "\nconst X = 1\n"), "X has no comment"},

		// Laws 11 to 13 restrict which packages can link all actors, large libraries and the dashboard.
		"controltest in a controller's test": {Laws[11].Name, importChain("actors/control/nodes/x_test.go", "actors/control/controltest/x.go", modulePrefix+"agent"), "nodes/x_test.go -> actors/control/controltest -> agent"},
		"the trees in a fixture":             {Laws[11].Name, importChain("test/e2e/x.go", modulePrefix+"actors"), "test/e2e links every actor"},
		"the agent below an allowed package": {Laws[11].Name, importChain("apiserver/past/x_test.go", modulePrefix+"agent"), "apiserver/past links every actor"},
		"Kubernetes in api":                  {Laws[12].Name, importChain("api/x.go", "k8s.io/kubernetes/pkg/features"), "api/x.go -> k8s.io/kubernetes"},
		"the scheme in a test of the kit":    {Laws[12].Name, importChain("actors/kit/writer/x_test.go", "api/kubescheme/x.go", "k8s.io/kubernetes/pkg/api/legacyscheme"), "x_test.go -> api/kubescheme -> k8s.io"},
		"strategies in the runtime":          {Laws[12].Name, importChain("runtime/pod/x.go", "api/strategy/x.go", "k8s.io/kubernetes/pkg/registry/core/pod"), "runtime/pod depends on"},
		"strategies in the CLI":              {Laws[12].Name, importChain("cmd/troupe/x.go", "api/strategy/x.go", "k8s.io/apiserver/pkg/registry/rest"), "cmd/troupe depends on"},
		"the dashboard in the agent":         {Laws[13].Name, importChain("agent/x.go", modulePrefix+"apiserver/dashboard"), "agent links the dashboard"},
	} {
		t.Run(name, func(t *testing.T) {
			s := sources(t, broken.files)
			for _, l := range Laws {
				if l.Name == broken.rule {
					// A missing Cancel is a violation for both Stopping and Restarting.
					if violations := l.Check(s); len(violations) != 1 && name != "work that is not cancelled" || !strings.Contains(strings.Join(violations, "\n"), broken.want) {
						t.Errorf("%s: found %q, want one that says %q", l.Name, violations, broken.want)
					}
				}
			}
		})
	}
}

// Besides the sample actor, the files exercise the rules' exceptions, such as tests, fakes, generated code, other
// modules and a panic with a comment.
func TestValidSourcesPassAllRules(t *testing.T) {
	s := sources(t, map[string]string{
		"actors/control/pods/pods.go":      actorFile,
		"actors/control/pods/pods_test.go": "package pods\n\nimport \"time\"\n\nfunc f() { go time.Sleep(1) }\n",
		"actors/control/quiet/quiet.go":    strings.NewReplacer("pods", "quiet", "*command.Committed pod.Look\n//	            *Ask", "nothing but what it tells itself", "*command.Committed, pod.Look", "seen", "*Ask", "asked").Replace(actorFile),
		"actors/control/pods/state.go":     "package pods\n\nimport (\n\t\"net/http\"\n\t\"net/netip\"\n\t\"syscall\"\n)\n\nvar x, y, z = http.StatusOK, netip.Addr{}, syscall.SIGTERM\n",
		"runtime/ctrd/ctrd.go":             "// Package ctrd is.\npackage ctrd\n\nfunc f() {\n\t// The library leaves no other way.\n\tpanic(1)\n}\n\nfunc g() { panic(2) } // strings always encode\n",
		"runtime/container/fake/f.go":      "// Package fake is.\npackage fake\n\nimport _ \"" + Module + "/runtime/container\"\n\nfunc f() { panic(1) }\n",
		"cmd/trouped/main.go":              "// Command trouped is.\npackage main\n\nimport (\n\t\"os\"\n\n\t_ \"" + Module + "/runtime/ctrd\"\n)\n\nfunc main() { os.Exit(1) }\n",
		"cmd/troupe-keeper/main.go":        "// Troupe-keeper writes.\npackage main\n",
		"test/e2e/e2e_test.go":             "// Package e2e tests.\npackage e2e\n",
		"api/testdata/bad.go":              "package ???",
		"tools/go.mod":                     "module tools\n",
		"tools/tools.go":                   "package tools\n",
		"messages/x.pb.go":                 "// Code generated by protoc. DO NOT EDIT.\n\n// Package messages is.\npackage messages\n\nimport \"os\"\n\nvar X = os.Args\n",
		"api/api.go":                       "// Package api is.\npackage api\n\n// The kinds.\nconst (\n\tA = 1\n\tB = 2\n)\n\ntype hidden int\n\nfunc (h hidden) Seen() {}\n\n// X is.\ntype X int\n\nfunc (x X) String() string { return \"\" }\n",
		"cluster/journal/raftlog/x.go":     "// Package raftlog is.\npackage raftlog\n\nimport _ \"github.com/hashicorp/raft\"\n",
	})
	for _, l := range Laws {
		if violations := l.Check(s); len(violations) != 0 {
			t.Errorf("%s: %q", l.Name, violations)
		}
	}
}

// Like the go command, Load skips directories that start with "." or "_". The walk reaches a/c before a/x.go.
func TestLoadFindsTheModule(t *testing.T) {
	s := sources(t, map[string]string{"b/x.go": "package b", "a/x.go": "package a", "a/c/x.go": "package c", ".git/x.go": "package ???", "_old/x.go": "package ???"})
	var dirs []string
	for _, p := range s.packages {
		dirs = append(dirs, p.dir)
	}
	if want := []string{"a/c", "a", "b"}; !slices.Equal(dirs, want) {
		t.Errorf("packages %q, want %q", dirs, want)
	}
	if _, err := Load(fstest.MapFS{"a/x.go": &fstest.MapFile{Data: []byte("package ???")}}); err == nil {
		t.Error("Load accepted source with a syntax error")
	}
}
