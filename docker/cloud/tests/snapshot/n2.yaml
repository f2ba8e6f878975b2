n2HostGroup5A7A3C2C:
  DependsOn: [n1Ready4F72741F]
  Properties:
    LaunchTemplate:
      LaunchTemplateId: {Ref: n2HostTemplate81BBD20A}
      Version:
        Fn::GetAtt: [n2HostTemplate81BBD20A, LatestVersionNumber]
    LifecycleHookSpecificationList:
    - {DefaultResult: CONTINUE, HeartbeatTimeout: 300, LifecycleHookName: trandb-drain, LifecycleTransition: 'autoscaling:EC2_INSTANCE_TERMINATING'}
    MaxSize: '1'
    MinSize: '1'
    Tags:
    - {Key: Name, PropagateAtLaunch: true, Value: n2.trandb.internal}
    - {Key: trandb.node, PropagateAtLaunch: true, Value: n2.trandb.internal}
    VPCZoneIdentifier:
    - {Ref: NetworkVpcPrivateSubnet2Subnet1BDBE877}
  Type: AWS::AutoScaling::AutoScalingGroup
  UpdatePolicy:
    AutoScalingRollingUpdate: {MaxBatchSize: 1, MinInstancesInService: 0}
n2HostProfile1DDA6716:
  Properties:
    Roles:
    - {Ref: n2HostRoleB322DB0D}
  Type: AWS::IAM::InstanceProfile
n2HostRoleB322DB0D:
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
              - {Ref: n2HostVolume655D76F3}
        - Action: ec2:AttachVolume
          Condition:
            StringEquals: {'aws:ResourceTag/trandb.node': n2.trandb.internal}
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
n2HostTemplate81BBD20A:
  Properties:
    LaunchTemplateData:
      BlockDeviceMappings:
      - DeviceName: /dev/xvda
        Ebs: {DeleteOnTermination: true, Encrypted: true, VolumeSize: 30, VolumeType: gp3}
      IamInstanceProfile:
        Arn:
          Fn::GetAtt: [n2HostProfile1DDA6716, Arn]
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
                    "container_label": "trandb.node=n2.trandb.internal",
                    "command_environment": {
                      "TRANDB_ENDPOINT": "http://n2.trandb.internal:8080",
                      "TRANDB_TOKEN_FILE": "/secrets/admin-token"
                    },
                    "volume": "
            - {Ref: n2HostVolume655D76F3}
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
            - "\n    ECS_INSTANCE_ATTRIBUTES={\"trandb.node\": \"n2\"}\n    ECS_AWSVPC_BLOCK_IMDS=true\n    ECS_ENABLE_AWSLOGS_EXECUTIONROLE_OVERRIDE=true\n\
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
                  OnCalendar=*:20
                  AccuracySec=1s
                  [Install]
                  WantedBy=timers.target
              runcmd:
              - systemctl daemon-reload
              - systemctl enable --now --no-block trandb-report.timer
              - systemctl enable --now --no-block trandb-refresh.timer
              - systemctl enable --now --no-block trandb-backup.timer
  Type: AWS::EC2::LaunchTemplate
n2HostVolume655D76F3:
  DeletionPolicy: RetainExceptOnCreate
  Properties:
    AvailabilityZone:
      Fn::Select:
      - 1
      - {'Fn::GetAZs': ''}
    Encrypted: true
    MultiAttachEnabled: false
    Size: 32
    Tags:
    - {Key: Name, Value: n2.trandb.internal}
    VolumeType: gp3
  Type: AWS::EC2::Volume
  UpdateReplacePolicy: Retain
n2Name4CAFF02A:
  Properties:
    DnsConfig:
      DnsRecords:
      - {TTL: 5, Type: A}
      NamespaceId:
        Fn::GetAtt: [NetworkDomain2529BCAA, Id]
      RoutingPolicy: MULTIVALUE
    HealthCheckCustomConfig: {FailureThreshold: 1}
    Name: n2
    NamespaceId:
      Fn::GetAtt: [NetworkDomain2529BCAA, Id]
  Type: AWS::ServiceDiscovery::Service
n2Ready56C1721C:
  DeletionPolicy: Delete
  DependsOn: [n2ServiceD3F0E611]
  Properties:
    Host: n2.trandb.internal
    HostVersion:
      Fn::GetAtt: [n2HostTemplate81BBD20A, LatestVersionNumber]
    ServiceTimeout: '960'
    ServiceToken:
      Fn::GetAtt: [RolloutFunctionCFD0C0C1, Arn]
    Task: {Ref: n2Task1F33878D}
    WaitOn: [Update]
  Type: Custom::Ready
  UpdateReplacePolicy: Delete
n2RegisteredC9FF397A:
  DeletionPolicy: Delete
  DependsOn: [n2HostGroup5A7A3C2C]
  Properties:
    Host: n2.trandb.internal
    HostVersion:
      Fn::GetAtt: [n2HostTemplate81BBD20A, LatestVersionNumber]
    ServiceTimeout: '960'
    ServiceToken:
      Fn::GetAtt: [RolloutFunctionCFD0C0C1, Arn]
  Type: Custom::Registered
  UpdateReplacePolicy: Delete
n2ServiceD3F0E611:
  DependsOn: [n2RegisteredC9FF397A, SharedExecutionRoleDefaultPolicy3227CB0E, SharedExecutionRoleD3813842]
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
        - {Ref: NetworkVpcPrivateSubnet2Subnet1BDBE877}
    PlacementConstraints:
    - {Expression: 'attribute:trandb.node == n2', Type: memberOf}
    ServiceRegistries:
    - RegistryArn:
        Fn::GetAtt: [n2Name4CAFF02A, Arn]
    TaskDefinition: {Ref: n2Task1F33878D}
  Type: AWS::ECS::Service
n2Task1F33878D:
  Properties:
    ContainerDefinitions:
    - Cpu: 2048
      DockerLabels: {trandb.node: n2.trandb.internal}
      DockerSecurityOptions: [no-new-privileges]
      Environment:
      - {Name: TRANDB_NAME, Value: n2}
      - Name: TRANDB_ZONE
        Value:
          Fn::Select:
          - 1
          - {'Fn::GetAZs': ''}
      - {Name: TRANDB_ADVERTISE, Value: 'n2.trandb.internal:8080'}
      - {Name: TRANDB_PEER_LISTEN, Value: '0.0.0.0:8081'}
      - {Name: TRANDB_PEER_ADVERTISE, Value: 'n2.trandb.internal:8081'}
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
          awslogs-stream-prefix: n2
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
    Family: trandbn2TaskB08B7797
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
