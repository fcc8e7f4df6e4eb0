/** Something that is not as it should be, as the server reports it. */
export interface Concern {
  kind: "node" | "cluster" | "source" | "service" | "deployment" | "rollback" | "drift" | "feature";
  subject: string;
  reason: string;
  severity: "critical" | "error" | "warning" | "info";
  message: string;
  action?: string;
  since?: string;
  /** How much earlier it may have begun, such as 5m0s. */
  margin?: string;
  stack?: string;
  source?: string;
  node?: string;
  task?: string;
  title?: string;
  cause?: string;
  /** The causes of a stack that is blocked for several. */
  findings?: string[];
  hint?: string;
  next?: string;
  steps?: Step[];
  /** The service and the images of the change that has failed, and the commit that has brought it. */
  update?: string;
  commit?: string;
  /** What clients get at present. */
  now?: string;
  /** The subject of the concern that this one only follows from. */
  causedBy?: string;
  affects?: string[];
}

/** A command that a concern advises. */
export interface Step {
  kind: "retry" | "accept" | "rollback" | "rollback-with-data" | "resume" | "unpin" | "start" | "approve";
  stack: string;
  service?: string;
  revision?: string;
  thenRetry?: boolean;
  /** Empty for a step that only ends a wait. */
  deployment: string;
}

declare module "./types" {
  interface Overview {
    concerns: Concern[];
    causes?: Concern[];
  }
  interface Stack {
    concerns: Concern[];
    causes?: Concern[];
    ready: boolean;
  }
}
