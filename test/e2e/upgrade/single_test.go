//go:build integration && long

package upgrade_test

import (
	"strings"
	"testing"

	authenticationv1 "k8s.io/api/authentication/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// startEarliestNode starts a single node of the earliest version with two pods, a kubeconfig and a
// ServiceAccount token. check verifies that the pods were not restarted and the credentials work.
func startEarliestNode(t *testing.T, network *lab.Switch) (h *lab.Host, check func()) {
	t.Helper()
	h = e2e.NewHost(t, lab.Options{Name: "m1", Switch: network, Containerd: lab.StartContainerd(t), Programs: earliest(t)})
	h.Options.Flags = []string{"--advertise", h.Addr.String()}
	h.Up()
	h.LoadImages("busybox", "troupe-test")
	checkPods := e2e.StartCanary(t, h)

	admin, err := clientcmd.BuildConfigFromFlags("", e2e.Kubeconfig(t, h))
	if err != nil {
		t.Fatal(err)
	}
	admin.Dial = h.Dial
	h.Troupe("create", "serviceaccount", "robot")
	robot := rest.AnonymousClientConfig(admin)
	robot.BearerToken = strings.TrimSpace(h.Troupe("create", "token", "robot"))

	check = func() {
		t.Helper()
		checkPods(t)
		for user, config := range map[string]*rest.Config{"admin": admin, "system:serviceaccount:default:robot": robot} {
			client := kubernetes.NewForConfigOrDie(config) // with new connections, because config has a Dial function
			review, err := client.AuthenticationV1().SelfSubjectReviews().Create(e2e.RequestContext(t), &authenticationv1.SelfSubjectReview{}, metav1.CreateOptions{})
			if err != nil || review.Status.UserInfo.Username != user {
				t.Fatalf("the credential of %s: %+v, %v", user, review, err)
			}
		}
	}
	check()
	return h, check
}

// install restarts the agent with other programs: "current" is this checkout, and "earliest" is the oldest compatible
// version. startPod checks that a new pod runs on the named node (previous_test.go).
func TestAnUpgradedSingleNodeAcceptsASecondNode(t *testing.T) {
	t.Parallel()
	network := lab.NewSwitch(t)
	first, check := startEarliestNode(t, network)
	install(first, current)
	check()

	token := strings.Fields(first.Troupe("token", "create", "--role", "node"))
	second := e2e.NewHost(t, lab.Options{Name: "m2", Switch: network, Containerd: first.Options.Containerd})
	second.Options.Flags = []string{"--join", token[len(token)-1]}
	second.Up()
	check()

	second.LoadImages("busybox")
	startPod(t, first, second.Name)
	startPod(t, first, first.Name)
	for _, p := range e2e.Pods(t, first, "web") {
		e2e.WaitHTTP(t, second, "http://"+p.Status.PodIP+":8080/")
	}

	for _, programs := range []string{earliest(t), current} {
		install(first, programs)
		startPod(t, first, second.Name)
		check()
	}
}

func TestASingleNodeCanBeDowngradedUntilItUsesANewFeature(t *testing.T) {
	t.Parallel()
	h, check := startEarliestNode(t, lab.NewSwitch(t))
	for _, programs := range []string{current, earliest(t), current} {
		install(h, programs)
		awaitVersion(t, h, h)
		startPod(t, h, h.Name)
		check()
	}
	h.Troupe("ca", "rotate")
	// This records the use of a feature that the earliest version lacks, so that version must refuse the data
	// directory.
	h.Troupe(requireNewFeature...)
	expectDowngradeRefused(t, h)
	check()
}
