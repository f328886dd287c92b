package apiserver_test

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apiserver/pkg/apis/audit"
	auditv1 "k8s.io/apiserver/pkg/apis/audit/v1"

	"github.com/troupe-sh/troupe/apiserver/apiservertest"
	"github.com/troupe-sh/troupe/apiserver/auditlog"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/sdk"
)

// The policy requests full bodies, but a Secret's value and a registry password must not reach the log, whether in
// plain text, in base64 or in an error. gRPC calls are audited like REST requests. Clients of the test server's unix
// socket are root.
func TestTheAuditLogRecordsRequestsWithoutSecrets(t *testing.T) {
	t.Parallel()
	s := apiservertest.Start(t, nil)
	path := filepath.Join(t.TempDir(), "audit.log")
	stages := []audit.Stage{audit.StageRequestReceived}
	if err := s.Audit.Set(auditlog.Config{File: auditlog.File{Path: path, MaxSize: 10}, Policy: &audit.Policy{OmitStages: stages, Rules: []audit.PolicyRule{
		{Level: audit.LevelNone, NonResourceURLs: []string{"/api*"}},
		{Level: audit.LevelRequestResponse},
	}}}); err != nil {
		t.Fatal(err)
	}
	ctx, client := t.Context(), s.Client("application/json")
	const value = "the-planted-value"
	secret := &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: "s", Namespace: "default"}, StringData: map[string]string{"k": value}}
	must.Get(client.CoreV1().ConfigMaps("default").Create(ctx, configMap("by-rest"), createOptions))(t)
	must.Get(client.CoreV1().Secrets("default").Create(ctx, secret, createOptions))(t)
	patch := fmt.Appendf(nil, `{"stringData":{"k":%q},"type":"other"}`, value)
	if _, err := client.CoreV1().Secrets("default").Patch(ctx, "s", types.MergePatchType, patch, metav1.PatchOptions{}); err == nil {
		t.Error("the type of a secret was changed")
	}
	patch = fmt.Appendf(nil, `{"data":{"k":%q}}`, value) // invalid base64, which the error quotes
	if _, err := client.CoreV1().Secrets("default").Patch(ctx, "s", types.MergePatchType, patch, metav1.PatchOptions{}); err == nil || !strings.Contains(err.Error(), value) {
		t.Errorf("got %v, want an error that quotes the value", err)
	}
	must.Get(client.CoreV1().Secrets("").List(ctx, metav1.ListOptions{}))(t)

	grpcClient := must.Get(sdk.Dial(s.Socket))(t)
	defer grpcClient.Close()
	must.Get(sdk.For[*corev1.ConfigMap](grpcClient).Create(ctx, configMap("by-grpc"), createOptions))(t)
	// Two calls of Troupe's own API fail: no actor (a component of the agent) has that path, and the fake container
	// runtime knows no such registry.
	if err := grpcClient.RestartActor(ctx, "control/nobody"); err == nil {
		t.Error("restarting an unknown actor succeeded")
	}
	if _, err := grpcClient.PullImage(ctx, &messages.PullImage{Name: "nowhere.example/x:1", Username: "u", Password: value}, nil); err == nil {
		t.Error("pulling from an unknown registry succeeded")
	}
	s.Audit.Close()

	text := must.Get(os.ReadFile(path))(t)
	if strings.Contains(string(text), value) || strings.Contains(string(text), "dGhlLXBsYW50ZWQtdmFsdWU") {
		t.Errorf("the log holds what is secret:\n%s", text)
	}
	var got []string
	for line := range strings.Lines(string(text)) {
		var e auditv1.Event
		if err := json.Unmarshal([]byte(line), &e); err != nil {
			t.Fatalf("invalid audit event: %v in %s", err, line)
		}
		if e.User.Username != "root" || e.AuditID == "" || e.Stage != auditv1.StageResponseComplete || e.RequestReceivedTimestamp.IsZero() {
			t.Errorf("incomplete audit event: %+v", e)
		}
		what := e.RequestURI
		if e.ObjectRef != nil {
			what = e.ObjectRef.Resource + " " + e.ObjectRef.Name
		}
		got = append(got, fmt.Sprint(e.Verb, " ", what, " ", e.ResponseStatus.Code, " ", e.Level, " ", e.RequestObject != nil, " ", e.Annotations["troupe.sh/actor"], e.Annotations["troupe.sh/image"]))
	}
	// Verb, object, status, level, whether the request's body is logged, and the actor or image of a gRPC call.
	want := []string{
		"create configmaps by-rest 201 RequestResponse true ",
		"create secrets s 201 Metadata false ",
		"patch secrets s 422 Metadata false ",
		"patch secrets s 422 Metadata false ",
		"list secrets  200 Metadata false ",
		"create configmaps by-grpc 201 RequestResponse true ",
		"post /troupe.v1.Agent/RestartActor 404 RequestResponse false control/nobody",
		"post /troupe.v1.Agent/PullImage 500 RequestResponse false nowhere.example/x:1",
	}
	if !slices.Equal(got, want) {
		t.Errorf("the log says\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}
