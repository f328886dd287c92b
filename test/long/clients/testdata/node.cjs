// Uses the official Node.js client on the new cluster that KUBECONFIG names. This is a CommonJS module, because
// only those search NODE_PATH.
const assert = require('node:assert/strict');
const { EventEmitter, on, once } = require('node:events');
const { readFileSync } = require('node:fs');
const { PassThrough, Readable } = require('node:stream');
const { text } = require('node:stream/consumers');
const { before, test } = require('node:test');
const { setTimeout: sleep } = require('node:timers/promises');
const k8s = require('@kubernetes/client-node');

const config = new k8s.KubeConfig();
config.loadFromDefault();
const core = config.makeApiClient(k8s.CoreV1Api);
const apps = config.makeApiClient(k8s.AppsV1Api);
const custom = config.makeApiClient(k8s.CustomObjectsApi);
const objects = k8s.KubernetesObjectApi.makeApiClient(config);

const namespace = 'default';
const widgets = { group: 'shop.test', version: 'v1', plural: 'widgets', namespace };
const widget = (name, size) => ({ apiVersion: 'shop.test/v1', kind: 'Widget', metadata: { name, namespace }, spec: { size } });
const patchType = (type) => k8s.setHeaderOptions('Content-Type', type);
const limit = { timeout: 180_000 };
let pod; // the name of the Deployment's pod

async function eventually(check) {
  const deadline = Date.now() + limit.timeout;
  while (!(await check())) {
    assert.ok(Date.now() < deadline, `still false: ${check}`);
    await sleep(500);
  }
}

before(async () => {
  for (const file of ['widgets.yaml', 'web.yaml']) {
    for (const object of k8s.loadAllYaml(readFileSync(file, 'utf8'))) {
      await objects.create(object);
    }
  }
  const discovery = config.makeApiClient(k8s.ApisApi);
  await eventually(async () => (await discovery.getAPIVersions()).groups.some((group) => group.name === widgets.group));
  await eventually(async () => (await apps.readNamespacedDeployment({ name: 'web', namespace })).status.readyReplicas);
  pod = (await core.listNamespacedPod({ namespace, labelSelector: 'app=web' })).items[0].metadata.name;
});

test('version and health', limit, async () => {
  assert.equal((await config.makeApiClient(k8s.VersionApi).getCode()).major, '1');
  assert.ok(await new k8s.Health(config).readyz({}));
});

test('create, read, replace and delete', limit, async () => {
  const target = { name: 'crud', namespace };
  const body = await core.createNamespacedConfigMap({ namespace, body: { metadata: { name: 'crud' }, data: { season: 'winter' } } });
  body.data.season = 'spring';
  await core.replaceNamespacedConfigMap({ ...target, body });
  await assert.rejects(core.replaceNamespacedConfigMap({ ...target, body }), { code: 409 });
  assert.deepEqual((await core.readNamespacedConfigMap(target)).data, { season: 'spring' });
  await core.deleteNamespacedConfigMap(target);
  await assert.rejects(core.readNamespacedConfigMap(target), { code: 404 });
});

test('patches', limit, async () => {
  const patch = (body, options) => core.patchNamespacedConfigMap({ name: 'patched', namespace, body }, options);
  await core.createNamespacedConfigMap({ namespace, body: { metadata: { name: 'patched' }, data: { a: '1' } } });
  await patch([{ op: 'add', path: '/data/b', value: '2' }]);
  await patch({ data: { a: null } }, patchType(k8s.PatchStrategy.MergePatch));
  const patched = await patch({ data: { c: '3' } }, patchType(k8s.PatchStrategy.StrategicMergePatch));
  assert.deepEqual(patched.data, { b: '2', c: '3' });
});

test('logs', limit, async () => {
  const output = new PassThrough();
  await new k8s.Log(config).log(namespace, pod, 'web', output, { tailLines: 1 });
  assert.match(await text(output), /listens on 8080/);
});

test('exec', limit, async () => {
  const [stdout, stderr] = [new PassThrough(), new PassThrough()];
  const command = ['sh', '-c', 'cat; echo err >&2; exit 3']; // cat waits for the end of its input
  const status = await new Promise((resolve, reject) => {
    new k8s.Exec(config).exec(namespace, pod, 'web', command, stdout, stderr, Readable.from(['in\n']), false, resolve).catch(reject);
  });
  assert.deepEqual(status.details.causes, [{ reason: 'ExitCode', message: '3' }]);
  assert.deepEqual([await text(stdout), await text(stderr)], ['in\n', 'err\n']);
});

test('port forwarding', limit, async () => {
  const [input, output] = [new PassThrough(), new PassThrough()];
  const socket = await new k8s.PortForward(config).portForward(namespace, pod, [8080], output, null, input);
  input.write('GET / HTTP/1.0\r\n\r\n');
  assert.match(String(await once(output, 'data')), /200 OK/);
  socket.close();
});

test('an informer follows custom resources', limit, async (t) => {
  const created = await custom.createNamespacedCustomObject({ ...widgets, body: widget('small', 1) });
  assert.deepEqual(created.spec, { size: 1, colour: 'blue' });
  await assert.rejects(custom.createNamespacedCustomObject({ ...widgets, body: widget('empty', 0) }), { code: 422 });

  const informer = k8s.makeInformer(config, '/apis/shop.test/v1/namespaces/default/widgets', () => custom.listNamespacedCustomObject(widgets));
  const emitter = new EventEmitter();
  const changes = on(emitter, 'change');
  for (const verb of ['add', 'update', 'delete']) {
    informer.on(verb, (object) => emitter.emit('change', verb, object.status));
  }
  await informer.start();
  t.after(() => informer.stop());
  const small = { ...widgets, name: 'small' };
  await custom.patchNamespacedCustomObjectStatus({ ...small, body: { status: { built: true } } }, patchType(k8s.PatchStrategy.MergePatch));
  await custom.deleteNamespacedCustomObject(small);
  for (const want of [['add', undefined], ['update', { built: true }], ['delete', { built: true }]]) {
    assert.deepEqual((await changes.next()).value, want);
  }
});

test('server-side apply with a dry run', limit, async () => {
  const apply = (size, dryRun) => objects.patch(widget('applied', size), undefined, dryRun, 'node', false, k8s.PatchStrategy.ServerSideApply);
  await apply(1);
  assert.equal((await apply(2, 'All')).spec.size, 2);
  assert.equal((await objects.read(widget('applied'))).spec.size, 1);
});
