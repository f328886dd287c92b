// Command tenant uses one SDK client in a loop, as its pod's ServiceAccount or with the kubeconfig
// in its argument. It prints one line per round: "ok" and a hash of its token, or the error.
package main

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/sdk"
)

func main() {
	rounds := 900
	credential, err := sdk.InClusterCredential()
	if errors.Is(err, sdk.ErrNotInCluster) {
		rounds = 1
		credential, err = sdk.ReadCredential(os.Args[1])
	}
	if err != nil {
		log.Fatal(err)
	}
	client, err := sdk.DialCluster(credential)
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	ticks := time.Tick(time.Second)
	for range rounds {
		<-ticks
		token, _ := os.ReadFile(credential.TokenFile)
		if err := round(client, credential.Namespace); err != nil {
			fmt.Printf("unauthorized=%t %v\n", errors.Is(err, sdk.ErrUnauthorized), err)
		} else {
			fmt.Printf("ok %x\n", sha256.Sum256(token))
		}
	}
}

func round(client *sdk.Client, namespace string) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	pods := sdk.For[*corev1.Pod](client)
	if _, err := pods.Namespace(namespace).WaitCondition(ctx, "db-0", "Ready"); err != nil {
		return err
	}
	if _, err := pods.List(ctx, metav1.ListOptions{}); !errors.Is(err, sdk.ErrForbidden) {
		return fmt.Errorf("list all pods: want ErrForbidden, got %w", err)
	}
	logs, err := client.Logs(ctx, namespace, "db-0", corev1.PodLogOptions{})
	if err != nil {
		return err
	}
	defer logs.Close()
	var out strings.Builder
	if err := client.Exec(ctx, namespace, "db-0", sdk.ExecOptions{Command: []string{"cat"}, Stdin: logs, Stdout: &out}); err != nil {
		return err
	}
	if out.String() != "started\n" {
		return fmt.Errorf("the log, passed through cat, is %q", out.String())
	}
	return nil
}
