package volume

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/messages/volumedata"
)

func TestWhatAnUndeleteRecovers(t *testing.T) {
	t.Parallel()
	named := func(name string) *volumedata.ClaimName { return &volumedata.ClaimName{Namespace: "shop", Name: name} }
	state := deletions{
		namespace: "shop", namespaceExists: true,
		claims: []*corev1.PersistentVolumeClaim{
			{ObjectMeta: metav1.ObjectMeta{Name: "db"}},
			{ObjectMeta: metav1.ObjectMeta{Name: "done"}},
			{ObjectMeta: metav1.ObjectMeta{Name: "leaving", DeletionTimestamp: new(metav1.Now())}},
		},
		kept: []*volumedata.KeptData{
			{Claim: named("db"), Volume: "db-new", Project: "web", LastDeletion: true},
			{Claim: named("db"), Volume: "db-old", Project: "web"},
			{Claim: named("done"), Volume: "empty", Project: "web"},
			{Claim: named("log"), Volume: "log-1", LastDeletion: true},
			{Claim: named("leaving"), Volume: "leaving-1", LastDeletion: true},
			{Claim: named("payroll"), Volume: "payroll-1", Project: "hr", LastDeletion: true, EarlierNamespace: true},
		},
	}
	for _, c := range []struct {
		query undeleteQuery
		want  string // the steps as PVC=VOLUME, or a part of the error
	}{
		{undeleteQuery{all: true}, "[db=db-new leaving= log=log-1]"},
		{undeleteQuery{all: true, earlier: true}, "[payroll=payroll-1]"},
		{undeleteQuery{project: "web"}, "[db=db-new]"},
		{undeleteQuery{project: "hr"}, "add --earlier-namespace"},
		{undeleteQuery{project: "none"}, "no matching deletion"},
		{undeleteQuery{claims: []string{"log", "done", "db", "db"}}, "[db=db-new log=log-1]"},
		{undeleteQuery{claims: []string{"db", "typo"}}, "no matching data"},
		{undeleteQuery{claims: []string{"leaving"}}, "[leaving=]"},
		{undeleteQuery{claims: []string{"payroll"}}, "add --earlier-namespace"},
		{undeleteQuery{claims: []string{"db", "payroll"}}, "add --earlier-namespace"},
		{undeleteQuery{claims: []string{"payroll"}, volume: "payroll-1"}, "add --earlier-namespace"},
		{undeleteQuery{claims: []string{"payroll"}, as: "second"}, "add --earlier-namespace"},
		{undeleteQuery{claims: []string{"payroll"}, earlier: true}, "[payroll=payroll-1]"},
		{undeleteQuery{claims: []string{"log"}, earlier: true}, "no matching data"},
		{undeleteQuery{claims: []string{"done"}}, "has no deletion to undo"},
		{undeleteQuery{claims: []string{"done"}, volume: "empty"}, "[done=empty]"},
		{undeleteQuery{claims: []string{"done"}, as: "second"}, "[second=empty]"},
		{undeleteQuery{claims: []string{"done"}, as: "db"}, "already exists"},
		{undeleteQuery{claims: []string{"db"}, volume: "db-old"}, "[db=db-old]"},
		{undeleteQuery{claims: []string{"db"}, volume: "log-1"}, "no matching data"},
	} {
		steps, err := state.plan(c.query)
		var planned []string
		for _, s := range steps {
			planned = append(planned, s.claim+"="+s.data.GetVolume())
		}
		if got := fmt.Sprint(planned, err); !strings.Contains(got, c.want) {
			t.Errorf("%+v: got %s, want %s", c.query, got, c.want)
		}
	}
	state.namespaceExists, state.claims = false, nil
	if _, err := state.plan(undeleteQuery{claims: []string{"payroll"}}); err != nil {
		t.Errorf("without a present namespace: %v", err)
	}
}
