package convert

import (
	"reflect"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/util/validation"
)

// These tests check the kind, order and names of workloads. harness_test.go explains the tables' fields.

func TestOneShotServicesAreJobs(t *testing.T) {
	examples{
		"no restart policy": {
			web:  `deploy: {replicas: 3}`,
			want: `Deployment/web: {spec: {replicas: 3, strategy: {type: RollingUpdate}}}, plan: {Services: [{MayComplete: true}]}`,
		},
		"a dependency that must complete comes first": {
			web:      `restart: "on-failure:2"`,
			services: `api: {image: api, depends_on: {web: {condition: service_completed_successfully, restart: true}}}`,
			want: `Job/web: {spec: {backoffLimit: 2}},
				plan: {Services: [{Name: web}, {Name: api, DependsOn: [{Service: web, Required: true, Restart: true}]}]}`,
		},
		"never restarted": {
			web:      `deploy: {restart_policy: {condition: none}}`,
			want:     `Job/web: {spec: {backoffLimit: 0}}, pod: {restartPolicy: Never}`,
			warnings: []string{"restart: runs once"},
		},
		"a setup script": {
			web:      `command: create-bucket, depends_on: [s3]`,
			services: `s3: {image: s3, restart: unless-stopped}`,
			want:     `Job/web: {}, Deployment/s3: {}`,
			warnings: []string{"restart: runs once"},
		},
		"a server":          {web: `restart: "no", expose: [80]`, want: `Deployment/web: {}`, warnings: []string{"restart: runs as a Deployment"}},
		"an unknown policy": {web: `restart: allways`, errors: []string{`restart: "allways"`}},
	}.run(t)
}

func TestChangedVariableReplacesOnlyItsService(t *testing.T) {
	workloads := func(value string) (db, web any) {
		plan, err := example{web: "environment: [A=" + value + "]", services: "db: {image: db, environment: [A=1]}"}.convert(t)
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
		if problems := validation.IsDNS1123Label(name + "-published"); len(problems) > 0 || seen[name] {
			t.Errorf("%q became the invalid or repeated name %q", composeName, name)
		}
		seen[name] = true
	}
	if Selector("my_app") == Selector("my-app") {
		t.Error("the projects my_app and my-app select each other's objects")
	}
	examples{
		"colliding services": {services: `WEB: {image: web}`, errors: []string{`name: service "WEB" also needs`}},
		"colliding volumes": {
			web:    `volumes: ["a_b:/1", "a-b:/2"]`,
			top:    `volumes: {a_b: {}, a-b: {}}`,
			errors: []string{`volume "a-b": name: volume "a_b" also needs`},
		},
	}.run(t)
}
