n3HostGroupCDA4D200:
  DependsOn: [n2Ready56C1721C]
  Properties:
    LaunchTemplate:
      LaunchTemplateId: {Ref: n3HostTemplateBE1F9157}
      Version:
        Fn::GetAtt: [n3HostTemplateBE1F9157, LatestVersionNumber]
    LifecycleHookSpecificationList:
    - {DefaultResult: CONTINUE, HeartbeatTimeout: 300, LifecycleHookName: trandb-drain, LifecycleTransition: 'autoscaling:EC2_INSTANCE_TERMINATING'}
    MaxSize: '1'
    MinSize: '1'
    Tags:
    - {Key: Name, PropagateAtLaunch: true, Value: n3.trandb.internal}
    - {Key: trandb.node, PropagateAtLaunch: true, Value: n3.trandb.internal}
    VPCZoneIdentifier:
    - {Ref: NetworkVpcPrivateSubnet3Subnet8ABFAF5C}
  Type: AWS::AutoScaling::AutoScalingGroup
  UpdatePolicy:
    AutoScalingRollingUpdate: {MaxBatchSize: 1, MinInstancesInService: 0}
n3HostProfileF5C9ECD2:
  Properties:
    Roles:
    - {Ref: n3HostRole7FC4FC50}
  Type: AWS::IAM::InstanceProfile
n3HostRole7FC4FC50:
  Properties:
    AssumeRolePolicyDocument:
      Statement:
      - Action: sts:AssumeRole
        Effect: Allow
        Principal: {Service: ec2.amazonaws.com}
      Version: '2012-10-17'
    Policies:
    - PolicyDocument:
        Statement:
        - Action: ec2:AttachVolume
          Effect: Allow
          Resource:
            Fn::Join:
            - ''
            - - 'arn:'
              - {Ref: 'AWS::Partition'}
              - ':ec2:'
              - {Ref: 'AWS::Region'}
              - ':'
              - {Ref: 'AWS::AccountId'}
              - :volume/
              - {Ref: n3HostVolumeA4C9CFA0}
        - Action: ec2:AttachVolume
          Condition:
            StringEquals: {'aws:ResourceTag/trandb.node': n3.trandb.internal}
          Effect: Allow
          Resource:
            Fn::Join:
            - ''
            - - 'arn:'
              - {Ref: 'AWS::Partition'}
              - ':ec2:'
              - {Ref: 'AWS::Region'}
              - ':'
              - {Ref: 'AWS::AccountId'}
              - :instance/*
        - Action: s3:GetObject
          Effect: Allow
          Resource:
            Fn::Join:
            - ''
            - - 'arn:'
              - {Ref: 'AWS::Partition'}
              - ':s3:::'
              - {'Fn::Sub': 'cdk-hnb659fds-assets-${AWS::AccountId}-${AWS::Region}'}
              - /HASH.py
        - Action: s3:ListBucket
          Effect: Allow
          Resource:
            Fn::GetAtt: [SharedBackups04FD67D0, Arn]
        - Action: ['s3:GetObject', 's3:PutObject', 's3:AbortMultipartUpload']
          Effect: Allow
          Resource:
            Fn::Join:
            - ''
            - - Fn::GetAtt: [SharedBackups04FD67D0, Arn]
              - /*
        - Action: s3:DeleteObject
          Effect: Allow
          Resource:
            Fn::Join:
            - ''
            - - Fn::GetAtt: [SharedBackups04FD67D0, Arn]
              - /trandb-*
        - Action: cloudwatch:PutMetricData
          Condition:
            StringEquals: {'cloudwatch:namespace': TranDB}
          Effect: Allow
          Resource: '*'
        - Action: secretsmanager:GetSecretValue
          Effect: Allow
          Resource: {Ref: SharedAdminTokenBA6788DA}
        - Action: secretsmanager:GetSecretValue
          Effect: Allow
          Resource: {Ref: SharedPeerSecretF1CF64C5}
        - Action: ['ecs:RegisterContainerInstance', 'ecs:DeregisterContainerInstance']
          Effect: Allow
          Resource:
            Fn::GetAtt: [SharedCluster6C835190, Arn]
        - Action: ['ecs:SubmitAttachmentStateChanges', 'ecs:SubmitContainerStateChange', 'ecs:SubmitTaskStateChange']
          Effect: Allow
          Resource:
            Fn::GetAtt: [SharedCluster6C835190, Arn]
        - Action: ['ecs:Poll', 'ecs:StartTelemetrySession']
          Condition:
            ArnEquals:
              ecs:cluster:
                Fn::GetAtt: [SharedCluster6C835190, Arn]
          Effect: Allow
          Resource: '*'
        - {Action: 'ecs:DiscoverPollEndpoint', Effect: Allow, Resource: '*'}
        - Action: ['ssm:UpdateInstanceInformation', 'ssm:ListInstanceAssociations']
          Effect: Allow
          Resource: '*'
        - Action: ['ssmmessages:CreateControlChannel', 'ssmmessages:CreateDataChannel', 'ssmmessages:OpenControlChannel',
            'ssmmessages:OpenDataChannel']
          Effect: Allow
          Resource: '*'
        Version: '2012-10-17'
      PolicyName: Host
  Type: AWS::IAM::Role
n3HostTemplateBE1F9157:
  Properties:
    LaunchTemplateData:
      BlockDeviceMappings:
      - DeviceName: /dev/xvda
        Ebs: {DeleteOnTermination: true, Encrypted: true, VolumeSize: 30, VolumeType: gp3}
      IamInstanceProfile:
        Arn:
          Fn::GetAtt: [n3HostProfileF5C9ECD2, Arn]
      ImageId: {Ref: Ami}
      InstanceType: m6i.large
      MetadataOptions: {HttpTokens: required}
      NetworkInterfaces:
      - AssociatePublicIpAddress: false
        DeviceIndex: 0
        Groups:
        - Fn::GetAtt: [NetworkHosts08312853, GroupId]
      UserData:
        Fn::Base64:
          Fn::Join:
          - ''
          - - |-
              #cloud-config
              write_files:
              - path: /etc/trandb.json
                permissions: '0644'
                content: |
                  {
                    "region": "
            - {Ref: 'AWS::Region'}
            - |-
              ",
                    "cluster": "trandb",
                    "container_label": "trandb.node=n3.trandb.internal",
                    "command_environment": {
                      "TRANDB_ENDPOINT": "http://n3.trandb.internal:8080",
                      "TRANDB_TOKEN_FILE": "/secrets/admin-token"
                    },
                    "volume": "
            - {Ref: n3HostVolumeA4C9CFA0}
            - |-
              ",
                    "data_directory": "/var/lib/trandb/data",
                    "secret": "",
                    "secret_files": [],
                    "generated_secrets": {
                      "admin-token": "
            - {Ref: SharedAdminTokenBA6788DA}
            - |-
              ",
                      "peer-secret": "
            - {Ref: SharedPeerSecretF1CF64C5}
            - |-
              "
                    },
                    "secrets_directory": "/run/trandb/secrets",
                    "metric_namespace": "TranDB",
                    "bucket": "
            - {Ref: SharedBackups04FD67D0}
            - |-
              ",
                    "backup_every_hours": 6,
                    "backup_keep_days": 30
                  }
              - path: /etc/ecs/ecs.config
                permissions: '0644'
                content: |
                  ECS_CLUSTER=
            - {Ref: SharedCluster6C835190}
            - "\n    ECS_INSTANCE_ATTRIBUTES={\"trandb.node\": \"n3\"}\n    ECS_AWSVPC_BLOCK_IMDS=true\n    ECS_ENABLE_AWSLOGS_EXECUTIONROLE_OVERRIDE=true\n\
              - path: /usr/bin/trandb-host-install\n  permissions: '0755'\n  content: |\n    #!/bin/sh -e\n    command -v\
              \ aws || dnf install -y awscli-2\n    test -e /usr/bin/trandb-host || aws --region "
            - {Ref: 'AWS::Region'}
            - ' s3 cp '
            - {'Fn::Sub': 's3://cdk-hnb659fds-assets-${AWS::AccountId}-${AWS::Region}/HASH.py'}
            - |2
               /usr/bin/trandb-host
                  chmod 755 /usr/bin/trandb-host
              - path: /usr/bin/trandb
                permissions: '0755'
                content: |
                  #!/bin/sh
                  exec /usr/bin/trandb-host trandb "$@"
              - path: /etc/systemd/system/ecs.service.d/trandb.conf
                permissions: '0644'
                content: |
                  [Service]
                  ExecStartPre=/usr/bin/trandb-host-install
                  ExecStartPre=/usr/bin/trandb-host prepare
                  TimeoutStartSec=15min
              - path: /etc/systemd/system/trandb-report.service
                permissions: '0644'
                content: |
                  [Service]
                  Type=oneshot
                  ExecStart=/usr/bin/trandb-host report
                  TimeoutStartSec=50s
              - path: /etc/systemd/system/trandb-report.timer
                permissions: '0644'
                content: |
                  [Timer]
                  OnCalendar=minutely
                  AccuracySec=1s
                  [Install]
                  WantedBy=timers.target
              - path: /etc/systemd/system/trandb-refresh.service
                permissions: '0644'
                content: |
                  [Service]
                  Type=oneshot
                  ExecStart=/usr/bin/trandb-host refresh
                  TimeoutStartSec=4min
              - path: /etc/systemd/system/trandb-refresh.timer
                permissions: '0644'
                content: |
                  [Timer]
                  OnCalendar=*:0/5
                  AccuracySec=1s
                  [Install]
                  WantedBy=timers.target
              - path: /etc/systemd/system/trandb-backup.service
                permissions: '0644'
                content: |
                  [Service]
                  Type=oneshot
                  ExecStart=/usr/bin/trandb-host backup
                  TimeoutStartSec=3h
              - path: /etc/systemd/system/trandb-backup.timer
                permissions: '0644'
                content: |
                  [Timer]
                  OnCalendar=*:40
                  AccuracySec=1s
                  [Install]
                  WantedBy=timers.target
              runcmd:
              - systemctl daemon-reload
              - systemctl enable --now --no-block trandb-report.timer
              - systemctl enable --now --no-block trandb-refresh.timer
              - systemctl enable --now --no-block trandb-backup.timer
  Type: AWS::EC2::LaunchTemplate
n3HostVolumeA4C9CFA0:
  DeletionPolicy: RetainExceptOnCreate
  Properties:
    AvailabilityZone:
      Fn::Select:
      - 2
      - {'Fn::GetAZs': ''}
    Encrypted: true
    MultiAttachEnabled: false
    Size: 32
    Tags:
    - {Key: Name, Value: n3.trandb.internal}
    VolumeType: gp3
  Type: AWS::EC2::Volume
  UpdateReplacePolicy: Retain
n3NameB97119D9:
  Properties:
    DnsConfig:
      DnsRecords:
      - {TTL: 5, Type: A}
      NamespaceId:
        Fn::GetAtt: [NetworkDomain2529BCAA, Id]
      RoutingPolicy: MULTIVALUE
    HealthCheckCustomConfig: {FailureThreshold: 1}
    Name: n3
    NamespaceId:
      Fn::GetAtt: [NetworkDomain2529BCAA, Id]
  Type: AWS::ServiceDiscovery::Service
n3Ready233C4C64:
  DeletionPolicy: Delete
  DependsOn: [n3ServiceDB7B5C41]
  Properties:
    Host: n3.trandb.internal
    HostVersion:
      Fn::GetAtt: [n3HostTemplateBE1F9157, LatestVersionNumber]
    ServiceTimeout: '960'
    ServiceToken:
      Fn::GetAtt: [RolloutFunctionCFD0C0C1, Arn]
    Task: {Ref: n3Task264A22C0}
    WaitOn: [Create, Update]
  Type: Custom::Ready
  UpdateReplacePolicy: Delete
n3Registered48C4AF41:
  DeletionPolicy: Delete
  DependsOn: [n3HostGroupCDA4D200]
  Properties:
    Host: n3.trandb.internal
    HostVersion:
      Fn::GetAtt: [n3HostTemplateBE1F9157, LatestVersionNumber]
    ServiceTimeout: '960'
    ServiceToken:
      Fn::GetAtt: [RolloutFunctionCFD0C0C1, Arn]
  Type: Custom::Registered
  UpdateReplacePolicy: Delete
n3ServiceDB7B5C41:
  DependsOn: [n3Registered48C4AF41, SharedExecutionRoleDefaultPolicy3227CB0E, SharedExecutionRoleD3813842]
  Properties:
    AvailabilityZoneRebalancing: DISABLED
    Cluster: {Ref: SharedCluster6C835190}
    DeploymentConfiguration:
      DeploymentCircuitBreaker: {Enable: true, Rollback: false}
      MaximumPercent: 100
      MinimumHealthyPercent: 0
    DesiredCount: 1
    HealthCheckGracePeriodSeconds: 1800
    LaunchType: EC2
    LoadBalancers:
    - ContainerName: trandb
      ContainerPort: 8080
      TargetGroupArn: {Ref: NetworkTargets34DB9DD1}
    NetworkConfiguration:
      AwsvpcConfiguration:
        SecurityGroups:
        - Fn::GetAtt: [NetworkNodes23796194, GroupId]
        Subnets:
        - {Ref: NetworkVpcPrivateSubnet3Subnet8ABFAF5C}
    PlacementConstraints:
    - {Expression: 'attribute:trandb.node == n3', Type: memberOf}
    ServiceRegistries:
    - RegistryArn:
        Fn::GetAtt: [n3NameB97119D9, Arn]
    TaskDefinition: {Ref: n3Task264A22C0}
  Type: AWS::ECS::Service
n3Task264A22C0:
  Properties:
    ContainerDefinitions:
    - Cpu: 2048
      DockerLabels: {trandb.node: n3.trandb.internal}
      DockerSecurityOptions: [no-new-privileges]
      Environment:
      - {Name: TRANDB_NAME, Value: n3}
      - Name: TRANDB_ZONE
        Value:
          Fn::Select:
          - 2
          - {'Fn::GetAZs': ''}
      - {Name: TRANDB_ADVERTISE, Value: 'n3.trandb.internal:8080'}
      - {Name: TRANDB_PEER_LISTEN, Value: '0.0.0.0:8081'}
      - {Name: TRANDB_PEER_ADVERTISE, Value: 'n3.trandb.internal:8081'}
      - {Name: TRANDB_PEERS, Value: 'n1.trandb.internal:8081,n2.trandb.internal:8081,n3.trandb.internal:8081'}
      - {Name: TRANDB_BOOTSTRAP_EXPECT, Value: '3'}
      - {Name: TRANDB_REPLICAS, Value: '3'}
      - {Name: TRANDB_DATA_DIR, Value: /data}
      - {Name: TRANDB_FSYNC, Value: always}
      - {Name: TRANDB_ADMIN_TOKEN_FILE, Value: /secrets/admin-token}
      - {Name: TRANDB_PEER_SECRET_FILE, Value: /secrets/peer-secret}
      - Name: AWS_REGION
        Value: {Ref: 'AWS::Region'}
      Essential: true
      HealthCheck:
        Command: [CMD, /trandb-server, healthcheck]
        Interval: 5
        Retries: 6
        StartPeriod: 300
        Timeout: 4
      Image: {'Fn::Sub': '${AWS::AccountId}.dkr.ecr.${AWS::Region}.${AWS::URLSuffix}/cdk-hnb659fds-container-assets-${AWS::AccountId}-${AWS::Region}:HASH'}
      LinuxParameters:
        Capabilities:
          Drop: [ALL]
      LogConfiguration:
        LogDriver: awslogs
        Options:
          awslogs-group: {Ref: SharedLogsBEDC897C}
          awslogs-region: {Ref: 'AWS::Region'}
          awslogs-stream-prefix: n3
          mode: non-blocking
      Memory: 6604
      MountPoints:
      - {ContainerPath: /data, ReadOnly: false, SourceVolume: data}
      - {ContainerPath: /secrets, ReadOnly: true, SourceVolume: secrets}
      Name: trandb
      PortMappings:
      - {ContainerPort: 8080, Protocol: tcp}
      - {ContainerPort: 8081, Protocol: tcp}
      ReadonlyRootFilesystem: true
      StopTimeout: 30
      User: 65532:65532
    ExecutionRoleArn:
      Fn::GetAtt: [SharedExecutionRoleD3813842, Arn]
    Family: trandbn3TaskEC06ED02
    NetworkMode: awsvpc
    RequiresCompatibilities: [EC2]
    TaskRoleArn:
      Fn::GetAtt: [SharedTaskRole0258A34E, Arn]
    Volumes:
    - Host: {SourcePath: /var/lib/trandb/data}
      Name: data
    - Host: {SourcePath: /run/trandb/secrets}
      Name: secrets
  Type: AWS::ECS::TaskDefinition
