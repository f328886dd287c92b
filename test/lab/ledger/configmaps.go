package ledger

import (
	"context"
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"
)

type configMaps struct {
	client typedcorev1.ConfigMapInterface
	set    string
}

// ConfigMaps returns a store that keeps each number of the named set as a ConfigMap.
func ConfigMaps(client typedcorev1.ConfigMapInterface, set string) Store {
	return configMaps{client, set}
}

func (c configMaps) Add(ctx context.Context, n int) error {
	meta := metav1.ObjectMeta{Name: fmt.Sprint(c.set, "-", n), Labels: map[string]string{"ledger": c.set}}
	_, err := c.client.Create(ctx, &corev1.ConfigMap{ObjectMeta: meta}, metav1.CreateOptions{})
	return err
}

func (c configMaps) All(ctx context.Context) (all []string, err error) {
	list, err := c.client.List(ctx, metav1.ListOptions{LabelSelector: "ledger=" + c.set})
	if err != nil {
		return nil, err
	}
	for _, m := range list.Items {
		all = append(all, strings.TrimPrefix(m.Name, c.set+"-"))
	}
	return all, nil
}

func (configMaps) Close() {}
