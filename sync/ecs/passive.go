package ecs

import "github.com/gitopsd/gitopsd/sync/internal/fields"

// passive decides about the fields that the converter does not read.
var passive = []fields.Passive{
	{Handling: fields.Needless, Reason: "only describes the definition, or configures ECS itself", Names: "task.taskDefinitionArn " +
		"task.revision task.status task.requiresAttributes task.compatibilities task.requiresCompatibilities task.registeredAt " +
		"task.registeredBy task.deregisteredAt *.enableExecuteCommand task.ephemeralStorage portMappings.name portMappings.appProtocol " +
		"containerDefinitions.versionConsistency containerDefinitions.startTimeout restartPolicy.restartAttemptPeriod"},
	{Handling: fields.Noticed, Reason: "has no effect; store the registry's login with `gitopsctl registry login`",
		Names: "task.executionRoleArn containerDefinitions.repositoryCredentials"},
	{Handling: fields.Noticed, Reason: "has no effect; give the task an identity token that AWS trusts, with identityTokens in gitops.yaml",
		Names: "task.taskRoleArn"},
	{Handling: fields.Noticed, Reason: "has no effect; the node keeps the logs for `gitopsctl logs`, and can ship them",
		Names: "containerDefinitions.logConfiguration"},
	{Handling: fields.Noticed, Reason: "has no effect; set route and allow under services: in gitops.yaml", Names: "task.proxyConfiguration"},
	{Handling: fields.Noticed, Reason: "has no effect; the node's settings apply",
		Names: "linuxParameters.maxSwap linuxParameters.swappiness restartPolicy.ignoredExitCodes"},
	{Handling: fields.Refused, Reason: "selects instances by attributes of ECS; remove it", Names: "task.placementConstraints"},
	{Handling: fields.Refused, Reason: "is not supported; mount a volume of the task in both containers", Names: "containerDefinitions.volumesFrom"},
	{Handling: fields.Refused, Reason: "needs hardware or storage that AWS attaches; use devices or a volume", Names: "task.inferenceAccelerators " +
		"containerDefinitions.resourceRequirements volumes.fsxWindowsFileServerVolumeConfiguration volumes.configuredAtLaunch"},
}
