package sdk_test

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/troupe-sh/troupe/sdk"
)

// The examples need a cluster, so "go test" only compiles them. TestSDKExamples in test/e2e/api
// runs them in this order on real nodes, and checks the output under each "Prints:".
//
// That test provides the nodes m1 and m2, a backup repository, and the StatefulSet db. Its one pod starts on m1, logs
// "started", and uses the PVC data-db-0.

// dial connects to the agent of this node, as the first example does.
func dial() *sdk.Client {
	client, err := sdk.Dial("/run/troupe/troupe.sock")
	if err != nil {
		log.Panic(err)
	}
	return client
}

// This example creates a pod and checks for an error. Run it as root on a server node.
func Example() {
	client, err := sdk.Dial("/run/troupe/troupe.sock")
	if err != nil {
		log.Panic(err)
	}
	defer client.Close()
	ctx := context.Background()

	pods := sdk.For[*corev1.Pod](client).Namespace("default")
	pod, err := pods.Create(ctx, &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: "web", Labels: map[string]string{"app": "web"}},
		Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "shell", Image: "busybox", ImagePullPolicy: corev1.PullIfNotPresent, Command: []string{"sleep", "3600"}}}},
	}, metav1.CreateOptions{})
	if err != nil {
		log.Panic(err)
	}
	fmt.Println(pod.Name, pod.Status.Phase, pod.Spec.RestartPolicy)

	_, err = pods.Get(ctx, "db", metav1.GetOptions{})
	fmt.Println(errors.Is(err, sdk.ErrNotFound), err)
	// Prints:
	// web Pending Always
	// true pods "db" not found
}

// This example prints the fields that failed validation.
func ExampleError() {
	client := dial()
	defer client.Close()

	_, err := sdk.For[*corev1.Pod](client).Namespace("default").Create(context.Background(), &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: "web"},
		Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "nginx"}}, RestartPolicy: "Sometimes"},
	}, metav1.CreateOptions{})
	var apiErr *sdk.Error
	if errors.Is(err, sdk.ErrInvalid) && errors.As(err, &apiErr) {
		for _, c := range apiErr.Causes() {
			fmt.Printf("%s: %s\n", c.Field, c.Message)
		}
	}
	// Prints:
	// spec.containers[0].image: Required value
	// spec.restartPolicy: Unsupported value: "Sometimes": supported values: "Always", "OnFailure", "Never"
}

// This example lists ConfigMaps in pages of two.
func ExampleObjects_All() {
	client := dial()
	defer client.Close()
	ctx := context.Background()

	configMaps := sdk.For[*corev1.ConfigMap](client).Namespace("default")
	for _, name := range []string{"a", "b", "c"} {
		if _, err := configMaps.Create(ctx, &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: name}}, metav1.CreateOptions{}); err != nil {
			log.Panic(err)
		}
	}
	for m, err := range configMaps.All(ctx, metav1.ListOptions{Limit: 2, FieldSelector: "metadata.name!=kube-root-ca.crt"}) {
		if err != nil {
			log.Panic(err)
		}
		fmt.Println(m.Name)
	}
	// Prints:
	// a
	// b
	// c
}

// This example creates a ConfigMap with server-side apply.
func ExampleObjects_Apply() {
	client := dial()
	defer client.Close()

	configMaps := sdk.For[*corev1.ConfigMap](client).Namespace("default")
	config := json.RawMessage(`{"metadata": {"name": "greeting"}, "data": {"text": "hello"}}`)
	m, err := configMaps.Apply(context.Background(), config, metav1.ApplyOptions{FieldManager: "greeter"})
	if err != nil {
		log.Panic(err)
	}
	fmt.Println(m.Data["text"], m.ManagedFields[0].Manager)
	// Prints: hello greeter
}

// This example watches the changes made after a known resource version.
func ExampleObjects_Watch() {
	client := dial()
	defer client.Close()
	ctx := context.Background()

	configMaps := sdk.For[*corev1.ConfigMap](client).Namespace("default")
	m, err := configMaps.Create(ctx, &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "motd"}}, metav1.CreateOptions{})
	if err != nil {
		log.Panic(err)
	}
	m.Data = map[string]string{"text": "hello"}
	if _, err := configMaps.Update(ctx, m, metav1.UpdateOptions{}); err != nil {
		log.Panic(err)
	}
	if err := configMaps.Delete(ctx, "motd", metav1.DeleteOptions{}); err != nil {
		log.Panic(err)
	}
	for e, err := range configMaps.Watch(ctx, metav1.ListOptions{ResourceVersion: m.ResourceVersion}) {
		if err != nil {
			log.Panic(err)
		}
		fmt.Println(e.Type, e.Object.Name, e.Object.Data)
		if e.Type == watch.Deleted {
			break
		}
	}
	// Prints:
	// MODIFIED motd map[text:hello]
	// DELETED motd map[text:hello]
}

// This example caches the ConfigMaps that have the label "app" and handles their
// changes.
func ExampleCache() {
	client := dial()
	defer client.Close()
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()

	configMaps := sdk.For[*corev1.ConfigMap](client)
	cache := sdk.NewCache(configMaps, sdk.CacheOptions[*corev1.ConfigMap]{LabelSelector: "app"})
	changes := make(chan string, 1)
	cache.OnChange(func(c sdk.Change[*corev1.ConfigMap]) {
		changes <- fmt.Sprint(c.Type, " ", c.Object().Name)
	})
	go cache.Run(ctx)
	if err := cache.WaitSynced(ctx); err != nil {
		log.Panic(err)
	}
	_, err := configMaps.Create(ctx, &corev1.ConfigMap{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "motd", Labels: map[string]string{"app": "web"}},
	}, metav1.CreateOptions{})
	if err != nil {
		log.Panic(err)
	}
	fmt.Println(<-changes)
	fmt.Println(len(cache.List("default", labels.Everything())))
	// Prints:
	// ADDED motd
	// 1
}

// This example prints the API's warning about a duplicate environment variable.
func ExampleWithWarnings() {
	client := dial()
	defer client.Close()

	ctx := sdk.WithWarnings(context.Background(), func(w string) { fmt.Println("warning:", w) })
	_, err := sdk.For[*corev1.Pod](client).Namespace("default").Create(ctx, &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: "proxy"},
		Spec: corev1.PodSpec{Containers: []corev1.Container{{
			Name: "nginx", Image: "nginx", Env: []corev1.EnvVar{{Name: "A", Value: "1"}, {Name: "A", Value: "2"}},
		}}},
	}, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
	if err != nil {
		log.Panic(err)
	}
	// Prints:
	// warning: spec.containers[0].env[1]: hides previous definition of "A", which may be dropped when using apply
}

// This example connects to a cluster from another host. The kubeconfig file was written
// by "troupe credential create".
func ExampleDialCluster() {
	credential, err := sdk.ReadCredential("admin.kubeconfig")
	if err != nil {
		log.Panic(err)
	}
	client, err := sdk.DialCluster(credential)
	if err != nil {
		log.Panic(err)
	}
	defer client.Close()

	for node, err := range sdk.For[*corev1.Node](client).All(context.Background(), metav1.ListOptions{}) {
		if err != nil {
			log.Panic(err)
		}
		fmt.Println(node.Name)
	}
}

// This example connects from a pod as its ServiceAccount, and from elsewhere with a kubeconfig.
func ExampleInClusterCredential() {
	credential, err := sdk.InClusterCredential()
	if errors.Is(err, sdk.ErrNotInCluster) {
		credential, err = sdk.ReadCredential(os.Getenv("KUBECONFIG"))
	}
	if err != nil {
		log.Panic(err)
	}
	client, err := sdk.DialCluster(credential)
	if err != nil {
		log.Panic(err)
	}
	defer client.Close()

	pod, err := sdk.For[*corev1.Pod](client).Namespace(credential.Namespace).Get(context.Background(), "web", metav1.GetOptions{})
	if err != nil {
		log.Panic(err)
	}
	fmt.Println(pod.Namespace, pod.Name)
	// Prints: default web
}

// This example waits until the first pod of the StatefulSet db is ready.
func ExampleObjects_WaitCondition() {
	client := dial()
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	defer cancel()

	pod, err := sdk.For[*corev1.Pod](client).Namespace("default").WaitCondition(ctx, "db-0", "Ready")
	if err != nil {
		log.Panic(err)
	}
	fmt.Println(pod.Status.Phase)
	// Prints: Running
}

// This example waits until all replicas of a StatefulSet are ready, and stops if it is being deleted.
func ExampleObjects_Wait() {
	client := dial()
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	defer cancel()

	db, err := sdk.For[*appsv1.StatefulSet](client).Namespace("default").Wait(ctx, "db", func(s *appsv1.StatefulSet) (bool, error) {
		if s.DeletionTimestamp != nil {
			return false, errors.New("db is being deleted")
		}
		return s.Status.ReadyReplicas == *s.Spec.Replicas, nil
	})
	if err != nil {
		log.Panic(err)
	}
	fmt.Println(db.Status.ReadyReplicas, "ready")
	// Prints: 1 ready
}

// This example follows a pod's log up to its first line.
func ExampleClient_Logs() {
	client := dial()
	defer client.Close()

	logs, err := client.Logs(context.Background(), "default", "db-0", corev1.PodLogOptions{Follow: true})
	if err != nil {
		log.Panic(err)
	}
	defer logs.Close()
	line, err := bufio.NewReader(logs).ReadString('\n')
	if err != nil {
		log.Panic(err)
	}
	fmt.Print(line)
	// Prints: started
}

// This example sends input to a command, and reads its output and exit code.
func ExampleClient_Exec() {
	client := dial()
	defer client.Close()

	err := client.Exec(context.Background(), "default", "db-0", sdk.ExecOptions{
		Command: []string{"sh", "-c", "tr a-z A-Z; exit 3"},
		Stdin:   strings.NewReader("hello\n"),
		Stdout:  os.Stdout,
	})
	if exit, ok := errors.AsType[*sdk.ExitError](err); ok {
		fmt.Println("exit code", exit.Code)
	} else if err != nil {
		log.Panic(err)
	}
	// Prints:
	// HELLO
	// exit code 3
}

// This example backs up a PVC to the repository from "troupe volume repository default LOCATION".
func ExampleClient_BackUpVolume() {
	client := dial()
	defer client.Close()
	ctx := context.Background()

	result, err := client.BackUpVolume(ctx, "default", "data-db-0", sdk.BackupOptions{Keep: 7})
	if err != nil {
		log.Panic(err)
	}
	// An empty repository name selects the same default as for the backup.
	backups, err := client.VolumeBackups(ctx, "default", "data-db-0", "")
	if err != nil {
		log.Panic(err)
	}
	latest := backups.Items[len(backups.Items)-1]
	fmt.Println(backups.Repository, latest.Id == result.Backup)
	// Prints: default true
}

// This example restores the latest backup of one PVC into a new PVC.
func ExampleClient_RestoreVolume() {
	client := dial()
	defer client.Close()

	result, err := client.RestoreVolume(context.Background(), "default", "staging", sdk.RestoreOptions{Of: "data-db-0"})
	if err != nil {
		log.Panic(err)
	}
	fmt.Println(result.Claim, "is on", result.Node)
	// Prints: staging is on m1
}

// This example moves a PVC to the node m2, and waits for its pod to follow.
func ExampleClient_MoveVolume() {
	client := dial()
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	defer cancel()

	if _, err := client.MoveVolume(ctx, "default", "data-db-0", sdk.MoveOptions{Node: "m2"}); err != nil {
		log.Panic(err)
	}
	pod, err := sdk.For[*corev1.Pod](client).Namespace("default").WaitCondition(ctx, "db-0", "Ready")
	if err != nil {
		log.Panic(err)
	}
	fmt.Println(pod.Name, "is on", pod.Spec.NodeName)
	// Prints: db-0 is on m2
}
