package nomad

import "github.com/gitopsd/gitopsd/sync/internal/fields"

// passive decides about the fields that the converter does not read.
var passive = []fields.Passive{
	{Handling: fields.Needless, Reason: "only describes the job, or configures Nomad or Consul itself", Names: "job.id job.ui " +
		"*.consul service.provider service.meta service.canary_meta service.canary_tags service.address_mode service.task " +
		"service.enable_tag_override service.on_update check.name check.notes check.address_mode check.on_update " +
		"check.initial_status check.tls_skip_verify check.expose check_restart.ignore_warnings network.mbits " +
		"volume.access_mode volume.attachment_mode volume.mount_options config.image_pull_timeout config.auth_soft_fail " +
		"connect.sidecar_task sidecar_service.tags"},
	{Handling: fields.Needless, Reason: "is something that gitopsd does itself: it restarts, moves and drains tasks", Names: "*.reschedule " +
		"*.migrate restart.interval restart.mode restart.render_templates *.shutdown_delay update.progress_deadline " +
		"ephemeral_disk.size template.splay template.wait template.error_on_missing_key resources.disk spread.weight"},
	{Handling: fields.Needless, Reason: "is replaced by the stack's secretStores, which the cluster reads for its templates", Names: "*.vault"},
	{Handling: fields.Noticed, Reason: "has no effect; tasks are spread evenly over the nodes that meet the constraints", Names: "*.affinity spread.target"},
	{Handling: fields.Noticed, Reason: "has no effect; add a constraint on ${node.pool}, and label the nodes", Names: "job.node_pool"},
	{Handling: fields.Noticed, Reason: "has no effect; the port is open on all addresses of its node", Names: "port.host_network"},
	{Handling: fields.Noticed, Reason: "has no effect; the group's restart block applies", Names: "task.restart"},
	{Handling: fields.Noticed, Reason: "has no effect; set autoscale under services: in gitops.yaml", Names: "*.scaling"},
	{Handling: fields.Noticed, Reason: "has no effect; set disconnect or exclusive under services: in gitops.yaml", Names: "group.disconnect " +
		"group.max_client_disconnect group.stop_after_client_disconnect group.prevent_reschedule_on_lost"},
	{Handling: fields.Noticed, Reason: "has no effect; set identityTokens in gitops.yaml", Names: "*.identity"},
	{Handling: fields.Noticed, Reason: "has no effect; store the login with `gitopsctl registry login`", Names: "config.auth"},
	{Handling: fields.Noticed, Reason: "has no effect; the node keeps the logs for `gitopsctl logs`", Names: "config.logging"},
	{Handling: fields.Noticed, Reason: "has no effect; run its command with `gitopsctl exec`", Names: "task.action"},
	{Handling: fields.Noticed, Reason: "has no effect; one success is enough", Names: "check.success_before_passing"},
	{Handling: fields.Noticed, Reason: "has no effect; a service leads to the addresses of its tasks", Names: "service.address " +
		"service.tagged_addresses service.weights service.cluster service.kind check.advertise"},
	{Handling: fields.Noticed, Reason: "has no effect", Names: "check.failures_before_warning logs.enabled resources.iops " +
		"resources.secrets template.vault_grace sidecar_service.meta sidecar_service.disable_default_tcp_check"},
	{Handling: fields.Refused, Reason: "needs Consul's service mesh; remove it", Names: "gateway.ingress gateway.mesh gateway.proxy " +
		"gateway.terminating proxy.config proxy.expose proxy.local_service_address proxy.local_service_port " +
		"proxy.transparent_proxy sidecar_service.port upstreams.config upstreams.datacenter upstreams.destination_namespace " +
		"upstreams.destination_partition upstreams.destination_peer upstreams.destination_type upstreams.local_bind_address " +
		"upstreams.local_bind_socket_mode upstreams.local_bind_socket_path upstreams.mesh_gateway"},
	{Handling: fields.Refused, Reason: "is not supported; remove it", Names: "artifact.chown artifact.headers artifact.insecure " +
		"check.body check.grpc_use_tls check.tls_server_name group.max_run_duration network.cidr network.cni network.device " +
		"network.ip network.reserved_ports port.ignore_collision resources.numa task.kind task.schedule task.secret " +
		"template.change_script template.once volume.sticky volume_mount.propagation_mode volume_mount.selinux_label"},
	{Handling: fields.Refused, Reason: "needs Nomad's API; use a batch job, and `gitopsctl job run`", Names: "job.parameterized task.dispatch_payload"},
	{Handling: fields.Refused, Reason: "needs Nomad's plugins; use a Docker volume plugin or devices", Names: "task.csi_plugin resources.device"},
	{Handling: fields.Refused, Reason: "is not supported; give each cluster the stack in gitops.yaml", Names: "job.multiregion"},
}
