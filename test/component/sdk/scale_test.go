package sdk_test

import (
	"context"
	_ "embed"
	"net"
	"os"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/sdk"
	"github.com/troupe-sh/troupe/test/lab/repo"
)

func scaleAsDocumented(ctx context.Context, client *sdk.Client) error {
	deployments := sdk.For[*appsv1.Deployment](client).Namespace("default")
	_, err := deployments.Modify(ctx, "web", func(d *appsv1.Deployment) error {
		d.Spec.Replicas = new(int32(5))
		return nil
	})
	return err
}

//go:embed scale_test.go
var scaleTestSource string

func TestThePageShowsTheScalingExample(t *testing.T) {
	t.Parallel()
	page := string(must.Get(os.ReadFile(repo.Path("docs/reference/sdk.md")))(t))
	_, example, _ := strings.Cut(page, "## Scale a workload\n\n```go")
	example, _, _ = strings.Cut(example, "```")
	if body := "error {" + strings.ReplaceAll(example, "\n", "\n\t") + "return err\n"; !strings.Contains(scaleTestSource, body) {
		t.Errorf("the page's example is not the body of scaleAsDocumented:%s", example)
	}
}

// A controller updates the Deployment's status between the example's first read and its write.
func TestTheScalingExampleRetriesAConflict(t *testing.T) {
	t.Parallel()
	s, other := start(t)
	deployments := sdk.For[*appsv1.Deployment](other).Namespace("default")
	web := must.Get(deployments.Create(t.Context(), &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{Name: "web"},
		Spec: appsv1.DeploymentSpec{
			Selector: &metav1.LabelSelector{MatchLabels: pod("web").Labels},
			Template: corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: pod("web").Labels}, Spec: pod("web").Spec},
		},
	}, metav1.CreateOptions{}))(t)
	writes := 0
	client := must.Get(sdk.DialTransport(sdk.Transport{
		Dial: func(ctx context.Context) (net.Conn, error) { return new(net.Dialer).DialContext(ctx, "unix", s.Socket) },
		Intercept: func(ctx context.Context, method string, send func(context.Context) error) error {
			if method == messages.Objects_UpdateObject_FullMethodName {
				if writes++; writes == 1 {
					web.Status.Replicas = 1
					must.Get(deployments.UpdateStatus(t.Context(), web, metav1.UpdateOptions{}))(t)
				}
			}
			return send(ctx)
		},
	}))(t)
	defer client.Close()

	must.Succeed(t, scaleAsDocumented(t.Context(), client))
	if scale := must.Get(deployments.Scale(t.Context(), "web"))(t); scale.Spec.Replicas != 5 || writes != 2 {
		t.Errorf("%d replicas after %d writes, want 5 after 2", scale.Spec.Replicas, writes)
	}
}
