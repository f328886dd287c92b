package convert

import (
	"reflect"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/util/validation"
)

// These tests check the kind, order and names of the workloads for Compose services.
//
// Each row converts the project "shop", whose service "web" has an image and the row's webKeys. Strings are YAML
// without the outer braces. want is a subset of the result: objects by KIND/NAME, web's pod and container, or the
// whole plan. In it, {} matches any mapping. wantWarnings and wantErrors are the beginnings of all messages.

func TestOneShotServicesAreJobs(t *testing.T) {
	examples{
		// Many servers have none. MayComplete lets "up" scale the Deployment to zero if its container exits with 0.
		"no restart policy": {
			webKeys: `deploy: {replicas: 3}`,
			want:    `Deployment/web: {spec: {replicas: 3, strategy: {type: RollingUpdate}}}, plan: {Services: [{MayComplete: true}]}`,
		},
		"a dependency that must complete comes first": {
			webKeys:       `restart: "on-failure:2"`,
			otherServices: `api: {image: api, depends_on: {web: {condition: service_completed_successfully, restart: true}}}`,
			want: `Job/web: {spec: {backoffLimit: 2}},
				plan: {Services: [{Name: web}, {Name: api, DependsOn: [{Service: web, Required: true, Restart: true}]}]}`,
		},
		"never restarted": {
			webKeys:      `deploy: {restart_policy: {condition: none}}`,
			want:         `Job/web: {spec: {backoffLimit: 0}}, pod: {restartPolicy: Never}`,
			wantWarnings: []string{"restart: runs once"},
		},
		// A guess: it has its own command, acts on another service, and lacks that service's restart policy.
		"a setup script": {
			webKeys:       `command: create-bucket, depends_on: [s3]`,
			otherServices: `s3: {image: s3, restart: unless-stopped}`,
			want:          `Job/web: {}, Deployment/s3: {}`,
			wantWarnings:  []string{"restart: runs once"},
		},
		"a Swarm policy without a condition does not make a worker a Job": {
			webKeys:       `command: work, depends_on: [db], restart: always, deploy: {restart_policy: {max_attempts: 3}}`,
			otherServices: `db: {image: db, restart: always}`,
			want:          `Deployment/web: {}`,
		},
		// A port marks a server, which must return after a reboot or a move.
		"a server":          {webKeys: `restart: "no", expose: [80]`, want: `Deployment/web: {}`, wantWarnings: []string{"restart: runs as a Deployment"}},
		"an unknown policy": {webKeys: `restart: allways`, wantErrors: []string{`restart: "allways"`}},
	}.run(t)
}

func TestTheUpdateOrder(t *testing.T) {
	examples{
		"stop-first":  {webKeys: `deploy: {update_config: {order: stop-first}}`, want: `Deployment/web: {spec: {strategy: {type: Recreate}}}`},
		"start-first": {webKeys: `deploy: {update_config: {order: start-first}}`, want: `Deployment/web: {spec: {strategy: {type: RollingUpdate}}}`},
		"start-first with a volume": {
			webKeys:      `volumes: [/data], deploy: {update_config: {order: start-first, delay: 5s}}`,
			want:         `Deployment/web: {spec: {strategy: {type: Recreate}}}`,
			wantWarnings: []string{"deploy.update_config.delay: ignored", "deploy.update_config.order: the old pod stops first"},
		},
	}.run(t)
}

// Variables are in a Secret, so only its checksum in the pod template makes the Deployment change.
func TestChangedVariableReplacesOnlyItsService(t *testing.T) {
	workloads := func(value string) (db, web any) {
		plan, err := example{webKeys: "environment: [A=" + value + "]", otherServices: "db: {image: db, environment: [A=1]}"}.convert(t)
		if err != nil {
			t.Fatal(err)
		}
		return plan.Services[0].Workload, plan.Services[1].Workload
	}
	oldDB, oldWeb := workloads("1")
	newDB, newWeb := workloads("2")
	if !reflect.DeepEqual(oldDB, newDB) {
		t.Error("db's Deployment changed with web's variable")
	}
	if reflect.DeepEqual(oldWeb, newWeb) {
		t.Error("web's Deployment did not change with its variable")
	}
}

func TestNamesAreValidAndDistinct(t *testing.T) {
	long := strings.Repeat("a", 70)
	seen := map[string]bool{}
	for _, composeName := range []string{"My_DB", "api.internal", "_", "__", long + "1", long + "2"} {
		name := Name(composeName)
		// "-published" is the longest suffix of a service's objects.
		if problems := validation.IsDNS1123Label(name + "-published"); len(problems) > 0 || seen[name] {
			t.Errorf("%q became the invalid or repeated name %q", composeName, name)
		}
		seen[name] = true
	}
	if Selector("my_app") == Selector("my-app") {
		t.Error("the projects my_app and my-app select each other's objects")
	}
	examples{
		// Objects' names are in lower case, with "-" for "_".
		"colliding services": {otherServices: `WEB: {image: web}`, wantErrors: []string{`name: service "WEB" also needs the name "web-stable-ip"`, `name: service "WEB" also needs the name "web"`}},
		"colliding volumes": {
			webKeys:      `volumes: ["a_b:/1", "a-b:/2"]`,
			topLevelKeys: `volumes: {a_b: {}, a-b: {}}`,
			wantErrors:   []string{`volume "a-b": name: volume "a_b" also needs`},
		},
	}.run(t)
}
