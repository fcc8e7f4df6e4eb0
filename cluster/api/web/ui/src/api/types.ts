// The parts of docs/reference/openapi.json that the page reads.

import type { Tone } from "../status";

/** A state in the server's words. */
export interface Display {
  text: string;
  tone: Tone;
}

export interface Reason {
  id: string;
  message: string;
}

export interface Revision {
  ref?: string;
  commit?: string;
}

export interface Problem {
  severity: string;
  rule: string;
  stack?: string;
  file?: string;
  line?: number;
  message: string;
}

export interface Outcome {
  revision: Revision;
  kind?: string;
  reason?: Reason;
  to?: Revision;
  started: string;
  ended?: string;
  /** What has changed, unless it was a commit. */
  trigger?: { kind: "secret" | "variable" | "values" | "image"; names: string };
}

export interface Identity {
  name: string;
  role: string;
  stacks?: string[];
  operations: string[];
  cluster?: string;
}

export interface Source {
  name: string;
  url: string;
  state: string;
  seen?: Revision;
  accepted?: Revision;
  waiting?: Reason[];
  trouble?: Reason;
  stacks: number;
}

export interface StackState {
  node?: string;
  name: string;
  source: string;
  sync: string;
  display: Display;
  outcome: Outcome;
  label?: string;
  reasons?: Reason[];
}

export interface StackSummary extends StackState {
  readyTasks: number;
  desiredTasks: number;
}

export interface Overview {
  stacks: StackSummary[];
  sources: Source[];
  noQuorum: boolean;
  conditions?: Reason[];
  notices?: Reason[];
}

export interface Stack extends StackState {
  services: Service[];
  details: Record<string, ServiceDetail>;
  problems?: Problem[];
  notices?: Reason[];
  down?: Reason & { cause?: { service?: string } };
  suspended?: boolean;
  pinned?: boolean;
  wantedCommit?: string;
  rollbackTargets?: string[];
  canResume?: boolean;
  pending?: Preview;
  compose?: boolean;
  preconditions?: Record<string, string>;
  sites?: Site[];
}

export interface Site {
  url: string;
  stack: string;
  service: string;
  node?: string;
  link?: string;
  proxy?: string;
  answer?: string;
  display: Display;
  asked?: string;
  changed?: string;
  /** Why a failure between deployments may go unnoticed. */
  notWatched?: string;
}

export interface Service {
  name: string;
  stack: string;
  mode?: string;
  desired: number;
  ready: number;
  updated: number;
  display: Display;
  step?: string;
  image: string;
  /** Replaces image while tasks serve with another one. */
  displayImage?: string;
  ports?: { published?: number; target: number; protocol?: string }[];
  revision: Revision;
  reason?: Reason;
  canary?: Reason;
  down?: Reason;
  tasks?: Task[];
  schedule?: { cron: string; timeZone?: string };
  next?: string;
  joined?: string[];
}

/** The fields of a service's configuration that the page interprets. It shows all others as they are. */
export interface ServiceConfig {
  routes?: { host?: string; path?: string; port?: number | string; imagePort?: boolean }[];
}

export interface ServiceDetail {
  target: string;
  volumes?: string[];
  changes?: Change[];
  steps?: RolloutStep[];
  stage: number;
  paused?: boolean;
  preconditions?: Record<string, string>;
  operations?: string[];
  actions?: string[];
  results?: { succeeded?: number; failed?: number; inconclusive?: number; last?: string }[];
}

export interface RolloutStep {
  weight?: number;
  replicas?: number;
  pause?: string;
  promote?: boolean;
  analysis?: string[];
}

export interface Task {
  id: string;
  service: string;
  spec: string;
  desired: string;
  nodeName?: string;
  image: string;
  revision: Revision;
  addrs?: Record<string, string>;
  made: string;
  earlier?: boolean;
  report: { phase?: string; health?: string; attempt?: number; reason?: Reason };
}

export interface Change {
  path: string;
  old?: string;
  new?: string;
  diff?: string;
}

export interface PlanStep {
  action: string;
  nodeName?: string;
  stack?: string;
  service?: string;
  volume?: string;
  reason?: Reason;
  fields?: Change[];
  warnings?: Reason[];
}

export interface Preview {
  checkpoints?: string[];
  machines?: string[];
  listed?: { name: string; dir?: string; node?: string; formerNode?: string }[];
  revision?: Revision;
  steps: PlanStep[];
  compose?: string[];
  data?: { stack: string; name: string; message: string }[];
}

export interface TaskDrift {
  service?: string;
  compose?: boolean;
  task: string;
  nodeName?: string;
  /** Whether the node will correct it. */
  healed?: boolean;
  drift: { kind: string; path?: string; want?: string; have?: string }[];
}

export interface Difference extends TaskDrift {
  running?: Revision;
  git?: Revision;
  reason?: Reason;
}

export interface Commit {
  commit: string;
  author: string;
  subject: string;
}

export interface ClusterNode {
  id: string;
  name: string;
  addr?: string;
  port?: string;
  role?: string;
  vote?: string;
  availability?: string;
  incarnation?: number;
  platform: string;
  labels?: Record<string, string>;
  cpu: string;
  memory: string;
  reservedCPU: string;
  reservedMemory: string;
  tasks: string[];
  finishedTasks?: number;
  stuck?: string;
  silent?: boolean;
  gone?: { since: string; held?: boolean };
}

export interface Volume {
  key: string;
  name: string;
  kind: string;
  stack: string;
  nodeName?: string;
  path?: string;
  orphan?: boolean;
  since: string;
}

export interface BackupVolume {
  name: string;
  kind: string;
  stack: string;
  node: string;
}

export interface Backup {
  stack: string;
  service: string;
  replica?: string;
  volumes: BackupVolume[];
  inPlace?: boolean;
  keepsCopy?: boolean;
  incomplete?: string;
  awaitsConfirmation?: boolean;
  nodeLost?: boolean;
  rejectedNodes?: string[];
  tooLarge?: string[];
  repository: string;
  consistency: string;
  next?: string;
  lastSuccess?: string;
  bytes?: number;
  error?: string;
}

export interface Standby {
  id: string;
  stack: string;
  service: string;
  slot?: number;
  from: string;
  to?: string;
  state: string;
  problem?: string;
  failure?: string;
  fromLost?: boolean;
  fromMissing?: boolean;
  beforeRestore?: boolean;
  canSwitch?: boolean;
  undoneJobs?: string[];
  taken?: string;
  loss?: string;
}

export interface Snapshot {
  id: string;
  repository: string;
  stack: string;
  service: string;
  replica?: string;
  nodeId: string;
  volumes?: Record<string, string>;
  time: string;
  trigger: string;
  revision: Revision;
  bytes: number;
}

export interface VolumeOperation {
  id: string;
  summary: string;
  phase: string;
  finished: boolean;
  started: string;
  error?: string;
  warning?: string;
  bytes?: number;
  total?: number;
}

export interface ClusterEvent {
  key: string;
  time: string;
  kind: string;
  stack?: string;
  service?: string;
  task?: string;
  source?: string;
  actor?: string;
  from?: string;
  revision?: Revision;
  reason: Reason;
}

export interface Route {
  url: string;
  stack: string;
  service: string;
  port?: number;
  tasks: number;
  asleep?: boolean;
  internal?: boolean;
  expires?: string;
  host?: string;
  path?: string;
  tls: string;
  weight?: number;
  problems?: Reason[];
}

export interface VersionTraffic {
  requests: number;
  errors: number;
  seconds: number;
}

export interface Traffic {
  service: string;
  weight: number;
  canary: VersionTraffic;
  stable: VersionTraffic;
}

export interface ContainerStats {
  task: string;
  service: string;
  container: string;
  time: string;
  cpuSeconds: number;
  cpuLimit: number;
  memoryWorkingSet: number;
  memoryLimit: number;
}

export interface Stats {
  containers: ContainerStats[] | null;
  errors?: Record<string, string>;
}

export interface PullRequest {
  source: string;
  number: number;
  title: string;
  url: string;
  author: string;
  state: string;
  check?: string;
  summary?: string;
  mergeCommit?: string;
  stacks?: string[];
  previewStacks?: string[];
}

export interface Operation {
  kind: string;
  source?: string;
  stack?: string;
  service?: string;
  node?: string;
  revision?: string;
  full?: boolean;
  sourceSpec?: object;
  secret?: object;
  scope?: object;
  payload?: object;
  deployment?: string;
}

export interface DataRollback {
  backup: string;
  revision: Revision;
  time: string;
  volumes: string[];
  untouched?: string[];
  warnings?: string[];
  lacks?: string[];
  alternative?: string;
  name?: string;
}

export interface SourceReport {
  steps: { name: string; ok: boolean; detail: string }[];
}

export interface Secret {
  name: string;
  stack?: string;
  since: string;
  nodes: number;
  scope?: { source?: string; stack?: string };
}

export interface VariableScope {
  node?: string;
  source?: string;
  stack?: string;
  file?: string;
  preview?: boolean;
}

export interface Variable {
  name: string;
  value?: string;
  plain?: boolean;
}

export interface StackFile {
  path: string;
  text?: string;
  masked?: boolean;
  withheld?: "secret" | "binary" | "large";
  url?: string;
  editURL?: string;
}

export interface NodeUsage {
  node: string;
  error?: string;
  cores: number;
  totalCores: number;
  memory: number;
  totalMemory: number;
  disk: number;
  totalDisk: number;
}

export interface UsagePoint {
  time: number;
  cores?: number;
  memory: number;
  cpuLimit?: number;
  memoryLimit?: number;
}

export interface DiskUse {
  kind: string;
  path: string;
  used: number;
  partial?: boolean;
  free: number;
  size: number;
}

export interface NodeImage {
  names: string[] | null;
  digest: string;
  size: number;
  added: string;
  status: string;
  stacks?: string[];
}

export interface DataCopy {
  warnings?: string[];
  id: string;
  kind: string;
  stack: string;
  data: string;
  node: string;
  taken: string;
  bytes: number;
  images?: string[];
  path?: string;
  skipped?: string;
}

export interface DataStatus {
  key?: string;
  name: string;
  kind: string;
  stack: string;
  node?: string;
  bytes?: number;
  partial?: boolean;
  leftOut?: string[];
  state: "saved" | "at-risk" | "unsaved" | "excluded";
  detail?: string;
  lastBackup?: string;
}

export interface Exemption {
  rule: string;
  source?: string;
  stack: string;
  service?: string;
  path?: string;
  reason: string;
  until: string;
}

export interface Policy {
  source?: string;
  revision?: Revision;
  sets: Record<string, string>;
  rules: { id: string; set: string; title: string; wayOut?: string; file?: string }[];
  exemptions: Exemption[];
}

/** The responses of GET /v1/NAME. */
export interface Responses {
  whoami: Identity;
  overview: Overview;
  stack: Stack;
  history: { outcomes: Outcome[]; labels?: string[] };
  commits: Commit[];
  drift: TaskDrift[];
  diff: Difference[];
  node: ClusterNode;
  nodes: ClusterNode[];
  jobs: Service[];
  "jobs/runnable": string[];
  "service/config": ServiceConfig;
  "service/origin": { file?: string; line?: number; commit?: string; url?: string };
  "usage/nodes": NodeUsage[];
  "usage/history": { node: string; error?: string; points: UsagePoint[] }[];
  "volumes/copies": DataCopy[];
  "volumes/status": DataStatus[];
  disk: { node: string; error?: string; uses: DiskUse[] }[];
  images: { node: string; error?: string; images: NodeImage[] }[];
  repositories: { name: string; stateRecipient?: string }[];
  secrets: Secret[];
  values: { sets: (VariableScope & { variables: Variable[] | null })[] | null };
  standbys: Standby[];
  "stack/files": { commit?: string; paths?: string[]; truncated?: boolean; file?: StackFile };
  volumes: Volume[];
  "volumes/backups": Backup[];
  "volumes/snapshots": Snapshot[];
  "volumes/operations": VolumeOperation[];
  events: ClusterEvent[];
  explain: { title: string; text: string };
  policy: Policy;
  routes: Route[];
  sites: Site[];
  "volumes/rollback": DataRollback;
  traffic: Traffic[];
  stats: Stats;
  "pull-requests": PullRequest[];
  "pull-requests/plan": { text: string };
  "plan/rollback": Preview;
  "plan/drain": string[];
}
